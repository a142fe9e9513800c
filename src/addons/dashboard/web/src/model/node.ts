/** A node's state in one word, the same on every page. */

import { list, text, type Thing } from './object';

export type NodeState = 'Ready' | 'NotReady' | 'Unknown';

export function stateOf(node: Thing): NodeState {
  const status = text(list(node, 'status', 'conditions').find((one) => text(one, 'type') === 'Ready'), 'status');
  if (status === 'True') return 'Ready';

  return status === 'Unknown' ? 'Unknown' : 'NotReady';
}
