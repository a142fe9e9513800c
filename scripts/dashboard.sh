#!/usr/bin/env bash
# Checks the dashboard's sources, where there is Node.js: their types, their tests, and that the page in the program is what they
# give. Building raftsman needs none of it. It leaves nothing in the sources but node_modules.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/../src/addons/dashboard/web"
npm ci --no-audit --no-fund --loglevel=error
built=$(mktemp -d)
trap 'rm -r "$built"' EXIT
npx tsc --noEmit
npx vitest run
npx vite build --logLevel=warn --outDir "$built/built" --emptyOutDir
diff -r "$built/built" ../built || {
  echo "src/addons/dashboard/built is out of date: run \`npm run build\` in src/addons/dashboard/web and commit the result" >&2
  exit 1
}
