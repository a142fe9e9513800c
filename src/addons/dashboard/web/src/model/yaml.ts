/** YAML as text: enough of it to help who writes it. The server is who reads it. */

import { withoutMetadata } from './metadata';

/** Without `metadata.managedFields`, which is for programs. */
export function forPeople(yaml: string): string {
  return withoutMetadata(yaml, 'managedFields');
}

/** Where a line's first `- ` and its name stand. */
function columns(line: string): { dash: number; name: number; text: string } | undefined {
  const [, spaces = '', dashes = '', text = ''] = /^( *)((?:- +)*)(.*)$/.exec(line) ?? [];
  if ((!text && !dashes) || text.startsWith('#')) return undefined;
  return { dash: dashes ? spaces.length : -1, name: spaces.length + dashes.length, text };
}

const NAME = /^(?:"([^"]*)"|'([^']*)'|([^\s"'#:][^#:]*?))\s*:(?:\s|$)/;

export interface Place {
  /** Names from the outermost; `[]` is an item of a list. */
  path: string[];
  /** What stands before the cursor of the word that is being written. */
  begun: string;
  /** A value of the path's last name is being written, not a name. */
  value: boolean;
}

/** Where in the document the cursor stands; `undefined` where there is nothing to complete. */
export function placeAt(text: string, cursor: number): Place | undefined {
  const lines = text.slice(0, cursor).split('\n');
  const current = lines.pop() ?? '';
  const own = /^( *)((?:- +)*)(?:([\w.$/-]+): +)?([\w.$/-]*)$/.exec(current);
  if (!own) return undefined;
  const [, spaces = '', dashes = '', name, begun = ''] = own;
  const path: string[] = name ? [name] : [];
  let [column, inList] = [spaces.length + dashes.length, false];
  const leaveItem = (dash: number) => {
    if (dash < 0) return;
    path.unshift('[]');
    [column, inList] = [dash, true];
  };
  leaveItem(dashes ? spaces.length : -1);
  for (const line of lines.reverse()) {
    if (/^---/.test(line)) break;
    const at = columns(line);
    if (!at) continue;
    if (inList) {
      // The list's other items, and what is in them.
      if (at.name > column || at.dash === column) continue;
    } else {
      if (at.name > column) continue;
      if (at.name === column) {
        leaveItem(at.dash);
        continue;
      }
    }
    const found = NAME.exec(at.text);
    if (found) path.unshift(found[1] ?? found[2] ?? found[3] ?? '');
    [column, inList] = [at.name, false];
    leaveItem(at.dash);
  }
  return { path, begun, value: name !== undefined };
}
