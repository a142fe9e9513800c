/** The first page: masters, nodes with their pods, and what is not well. */

import { useMemo } from 'preact/hooks';
import { useObjects, useRows } from '../api/live';
import { useProblems } from '../api/problems';
import { type Summaries, useSummaries } from '../api/summary';
import { type PodRow, podReader } from '../model/pod';
import { unconfirmedNodes } from '../model/problems';
import { isLarge, worstNodes } from '../model/summary';
import { MastersPart } from '../parts/masters';
import { Legend, NodeBox } from '../parts/node_box';
import { Problems } from '../parts/problems';
import { Refusal } from '../parts/refusal';
import { lately, scope, to } from '../state';

const NONE: PodRow[] = [];
const MAX_LISTED_NODES = 12;

export function Overview() {
  const within = scope.value ? `/api/v1/namespaces/${encodeURIComponent(scope.value)}` : '/api/v1';
  const summaries = useSummaries(within);
  const problems = useProblems();
  // Without a quorum the summaries never arrive, and the problems say why.
  const hasArrived = summaries && (!summaries.isStale || summaries.pods.value || summaries.nodes.value);

  return (
    <div class="overview">
      <h1 class="hidden">Overview</h1>
      <Problems received={problems} />
      <MastersPart />
      {hasArrived && (
        <section aria-labelledby="nodes-title">
          <h2 id="nodes-title">Nodes and pods</h2>
          {isLarge(summaries.pods.value, summaries.nodes.value) ? <Summarized {...summaries} /> : <Drawn within={within} unconfirmed={unconfirmedNodes(problems)} />}
        </section>
      )}
    </div>
  );
}

/** A large cluster: counts, and only the nodes whose pods have problems. */
function Summarized({ pods, nodes, isStale }: Summaries) {
  const counts = pods.value;
  const phases = Object.entries(counts?.phases ?? {}).map(([phase, count]) => `${count} ${phase}`);
  return (
    <>
      <Refusal of={nodes.refusal} what="nodes" />
      <Refusal of={pods.refusal} what="pods in all namespaces; select a namespace above" />
      {nodes.value && <p><a href={to({ page: 'nodes' })}>{nodes.value.items.length} nodes</a></p>}
      {counts && <p><a href={to({ page: 'pods' })}>{counts.total} pods</a>: {[...phases, `${counts.ready} ready`].join(', ')}</p>}
      <div class={isStale ? 'boxes stale' : 'boxes'}>
        {counts && worstNodes(counts, MAX_LISTED_NODES).map(([name, node]) => (
          <article key={name} class="node">
            <h3><a href={to({ page: 'nodes', name })}>{name}</a></h3>
            <p class="caption">{node.unhealthy} of {node.total} pods not ready</p>
          </article>
        ))}
      </div>
    </>
  );
}

/** A small cluster: every node with its pods, kept current by watches. */
function Drawn({ within, unconfirmed }: { within: string; unconfirmed: Set<string> }) {
  const pods = useRows(`${within}/pods`);
  const nodes = useObjects('/api/v1/nodes');
  void nodes.changes.value;

  // There may be many thousand pods.
  const time = lately.value;
  const all = useMemo(() => [...pods.rows.values()].map(podReader(pods.columns.value, time)), [pods, pods.changes.value, time]);
  const placed = useMemo(() => byNode(all), [all]);

  const natural = new Intl.Collator('en', { numeric: true }).compare;
  const names = [...nodes.rows.values()].map((item) => item.object.metadata.name).sort(natural);
  // A node that is gone, or that this user may not see.
  const others = [...placed.keys()].filter((name) => name && !names.includes(name)).sort(natural);
  return (
    <>
      <Refusal of={nodes.refusal.value} what="nodes" />
      <Refusal of={pods.refusal.value} what="pods in all namespaces; select a namespace above" />
      <div class={nodes.isStale || pods.isStale ? 'boxes stale' : 'boxes'}>
        {[...names, ...others].map((name) => (
          <NodeBox key={name} name={name} node={nodes.rows.get(name)?.object} seen={!nodes.refusal.value} isUnconfirmed={unconfirmed.has(name)} pods={placed.get(name) ?? NONE} />
        ))}
        {placed.has('') && <NodeBox name="" seen={false} pods={placed.get('')!} />}
      </div>
      {all.length > 0 && <Legend />}
    </>
  );
}

function byNode(pods: PodRow[]): Map<string, PodRow[]> {
  const placed = new Map<string, PodRow[]>();
  for (const pod of pods) {
    const here = placed.get(pod.node);
    if (here) here.push(pod);
    else placed.set(pod.node, [pod]);
  }
  return placed;
}
