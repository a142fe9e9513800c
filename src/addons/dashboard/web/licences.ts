import { readdirSync, readFileSync } from 'node:fs';
import type { Plugin } from 'vite';

const PERMISSIVE = ['MIT', 'ISC', 'Apache-2.0', 'BSD-2-Clause', 'BSD-3-Clause', '0BSD'];

/** Puts the licences of all packages that are in the bundle beside it, and refuses one that asks for more. */
export function licences(): Plugin {
  return {
    name: 'licences',
    generateBundle(_, bundle) {
      const modules = Object.values(bundle).flatMap((file) => (file.type === 'chunk' ? file.moduleIds : []));
      const packages = modules.map((id) => /^.*\/node_modules\/(?:@[^/]+\/)?[^/]+/.exec(id)?.[0]).filter((path) => path !== undefined);
      const texts = [...new Set(packages)].sort().map((path) => {
        const { name, version, license } = JSON.parse(readFileSync(`${path}/package.json`, 'utf8')) as Record<string, string>;
        const file = readdirSync(path).find((entry) => /^licen[cs]e/i.test(entry));
        if (!PERMISSIVE.includes(license!) || !file) this.error(`${name}: its licence is ${license}, in ${file ?? 'no file'}`);
        return `${name} ${version} (${license})\n\n${readFileSync(`${path}/${file}`, 'utf8').trim()}\n`;
      });
      this.emitFile({ type: 'asset', fileName: 'licences.txt', source: texts.join(`\n${'-'.repeat(80)}\n\n`) });
    },
  };
}
