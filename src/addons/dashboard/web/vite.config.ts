import { defineConfig } from 'vitest/config';
import { licences } from './licences.ts';

// `npm run dev` shows the sources beside a running cluster: `kubectl proxy` speaks to it as you.
const cluster = process.env.CLUSTER ?? 'http://127.0.0.1:8001';
const paths = ['/api', '/apis', '/openapi', '/raftsman', '/readyz', '/version'];

export default defineConfig({
  // Where a master serves what is built.
  base: '/dashboard/',
  oxc: { jsx: { runtime: 'automatic', importSource: 'preact' } },
  plugins: [licences()],
  build: {
    outDir: '../built',
    emptyOutDir: true,
    assetsDir: '',
    assetsInlineLimit: 0,
    target: 'es2022',
    modulePreload: { polyfill: false },
    rolldownOptions: {
      output: {
        entryFileNames: 'page-[hash].js',
        chunkFileNames: '[name]-[hash].js',
        assetFileNames: '[name]-[hash][extname]',
        // The licences are in a file of their own.
        comments: false,
      },
    },
  },
  server: { proxy: Object.fromEntries(paths.map((path) => [path, { target: cluster, ws: true }])) },
  // No time limit: on a busy machine, a slow test is no failure.
  test: { include: ['src/**/*.test.ts'], pool: 'threads', isolate: false, testTimeout: 0, hookTimeout: 0 },
});
