/** Summaries of pod and node lists, for clusters that are too large to follow object by object. */

import type { Thing } from './object';
import type { Table } from './table';

export interface NodePods {
  total: number;
  unhealthy: number;
}

/** Its rows are some of the unhealthy pods. */
export interface PodSummary extends Table {
  kind: string;
  total: number;
  ready: number;
  unhealthy: number;
  phases: Record<string, number>;
  /** Unscheduled pods count under the empty name. */
  nodes: Record<string, NodePods>;
}

/** Its items are Nodes with only a few fields. */
export interface NodeSummary {
  kind: string;
  items: Thing[];
}

/** The overview draws every pod of a cluster up to this size. */
const MAX_DRAWN_PODS = 3000;
const MAX_DRAWN_NODES = 200;

export function isLarge(pods?: PodSummary, nodes?: NodeSummary): boolean {
  return (pods?.total ?? 0) > MAX_DRAWN_PODS || (nodes?.items.length ?? 0) > MAX_DRAWN_NODES;
}

/** The nodes with the most unhealthy pods, worst first. */
export function worstNodes(pods: PodSummary, count: number): [string, NodePods][] {
  const affected = Object.entries(pods.nodes).filter(([name, node]) => name && node.unhealthy > 0);
  return affected.sort(([a, x], [b, y]) => y.unhealthy - x.unhealthy || (a < b ? -1 : 1)).slice(0, count);
}
