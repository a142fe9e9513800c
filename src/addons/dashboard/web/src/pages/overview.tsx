/** The first page: masters, nodes with their pods, and what is not well. */

import { useMemo } from 'preact/hooks';
import { kindNamed } from '../api/kinds';
import { useObjects, useRows } from '../api/live';
import { masters, mastersRefused } from '../api/masters';
import { type Summaries, useSummaries } from '../api/summary';
import { NAMESPACE, PROFILES } from '../model/federation';
import { type Kind, pathOf } from '../model/kind';
import { type PodRow, podReader } from '../model/pod';
import { mastersProblems, nodesProblems, podsProblems, type Problem, warningsProblems } from '../model/problems';
import { hostProblems, memberProblems } from '../model/reported_problems';
import { isLarge, worstNodes } from '../model/summary';
import { rowsOf } from '../model/table';
import { MastersPart } from '../parts/masters';
import { Mark } from '../parts/mark';
import { Legend, NodeBox } from '../parts/node_box';
import { Refusal } from '../parts/refusal';
import { Why } from '../parts/why';
import { lately, scope, to } from '../state';

const NONE: PodRow[] = [];
const MAX_LISTED_NODES = 12;

export function Overview() {
  const within = scope.value ? `/api/v1/namespaces/${encodeURIComponent(scope.value)}` : '/api/v1';
  const summaries = useSummaries(within);
  if (!summaries) {
    // Without a quorum the summaries never arrive, and these problems say why.
    const problems = masters.value ? mastersProblems(masters.value) : [];
    return (
      <div class="overview">
        <h1 class="hidden">Overview</h1>
        {problems.length > 0 ? <Problems all={problems} well="" /> : <p class="waiting">Loading…</p>}
        <MastersPart />
      </div>
    );
  }
  return isLarge(summaries.pods.value, summaries.nodes.value) ? <Summarized {...summaries} /> : <Drawn within={within} />;
}

/** A large cluster: counts, and only the nodes and pods that have problems. */
function Summarized({ pods, nodes, warnings }: Summaries) {
  const counts = pods.value;
  const things = nodes.value?.items ?? [];
  const listed = counts ? rowsOf(counts).map(podReader(counts.columnDefinitions ?? [])) : NONE;
  const problems = [
    ...(masters.value ? mastersProblems(masters.value) : []),
    ...nodesProblems(things),
    ...hostProblems(masters.value, things),
    ...podsProblems(listed, warnings, lately.value),
    ...warningsProblems(warnings, lately.value),
  ].sort((a, b) => Number(b.grave) - Number(a.grave));
  const unlisted = (counts?.unhealthy ?? 0) - listed.length;
  if (unlisted > 0) {
    const why = 'Select a namespace above, or open the list of pods.';
    problems.push({ key: 'unlisted', grave: false, what: `${unlisted} more pods are not ready or are terminating`, why, route: { page: 'pods' } });
  }
  const phases = Object.entries(counts?.phases ?? {}).map(([phase, count]) => `${count} ${phase}`);
  return (
    <div class="overview">
      <h1 class="hidden">Overview</h1>
      {(counts || masters.value) && <Problems all={problems} well={summary(things.length, counts?.ready ?? 0)} />}
      <MastersPart />
      <section aria-labelledby="nodes-title">
        <h2 id="nodes-title">Nodes and pods</h2>
        <Refusal of={nodes.refusal} what="nodes" />
        <Refusal of={pods.refusal} what="pods in all namespaces; select a namespace above" />
        {nodes.value && <p><a href={to({ page: 'nodes' })}>{things.length} nodes</a></p>}
        {counts && <p><a href={to({ page: 'pods' })}>{counts.total} pods</a>: {[...phases, `${counts.ready} ready`].join(', ')}</p>}
        <div class="boxes">
          {counts && worstNodes(counts, MAX_LISTED_NODES).map(([name, node]) => (
            <article key={name} class="node">
              <h3><a href={to({ page: 'nodes', name })}>{name}</a></h3>
              <p class="caption">{node.unhealthy} of {node.total} pods not ready</p>
            </article>
          ))}
        </div>
      </section>
    </div>
  );
}

/** A small cluster: every node with its pods, kept current by watches. */
function Drawn({ within }: { within: string }) {
  const pods = useRows(`${within}/pods`);
  const nodes = useObjects('/api/v1/nodes');
  const events = useObjects(`${within}/events`, { fieldSelector: 'type=Warning' });
  void nodes.changes.value;

  // The masters are told of every other second, and there may be many thousand pods.
  const time = lately.value;
  const all = useMemo(() => [...pods.rows.values()].map(podReader(pods.columns.value)), [pods, pods.changes.value]);
  const placed = useMemo(() => byNode(all), [all]);
  const ofObjects = useMemo(() => {
    const warnings = [...events.rows.values()].map((item) => item.object);
    return [...podsProblems(all, warnings, time), ...warningsProblems(warnings, time)];
  }, [all, events, events.changes.value, time]);
  const things = [...nodes.rows.values()].map((item) => item.object);
  const known = pods.state.value !== 'loading' && nodes.state.value !== 'loading' && (masters.value || mastersRefused.value);
  const sees = pods.state.value !== 'refused' || masters.value;
  const problems = [
    ...(masters.value ? mastersProblems(masters.value) : []),
    ...nodesProblems(things),
    ...hostProblems(masters.value, things),
    ...ofObjects,
  ].sort((a, b) => Number(b.grave) - Number(a.grave));

  const natural = new Intl.Collator('en', { numeric: true }).compare;
  const names = things.map((node) => node.metadata.name).sort(natural);
  // A node that is gone, or that this user may not see.
  const others = [...placed.keys()].filter((name) => name && !names.includes(name)).sort(natural);
  return (
    <div class="overview">
      <h1 class="hidden">Overview</h1>
      {!known && <p class="waiting">Loading…</p>}
      {known && sees && <Problems all={problems} well={summary(things.length, all.filter((pod) => pod.health === 'ready').length)} />}
      <MastersPart />
      <section aria-labelledby="nodes-title">
        <h2 id="nodes-title">Nodes and pods</h2>
        <Refusal of={nodes.refusal.value} what="nodes" />
        <Refusal of={pods.refusal.value} what="pods in all namespaces; select a namespace above" />
        <div class="boxes">
          {[...names, ...others].map((name) => (
            <NodeBox key={name} name={name} node={nodes.rows.get(name)?.object} seen={!nodes.refusal.value} pods={placed.get(name) ?? NONE} />
          ))}
          {placed.has('') && <NodeBox name="" seen={false} pods={placed.get('')!} />}
        </div>
        {all.length > 0 && <Legend />}
      </section>
    </div>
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

function summary(nodes: number, readyPods: number): string {
  const parts = [
    masters.value && `${masters.value.members.length} masters`,
    nodes > 0 && `${nodes} nodes`,
    `${readyPods} pods ready`,
  ];
  return parts.filter(Boolean).join(', ');
}

const SHOWN = 8;

interface ProblemsProps {
  all: Problem[];
  /** What to say if there are none. */
  well: string;
}

function Problems(props: ProblemsProps) {
  const profiles = kindNamed(PROFILES);
  return profiles ? <FederatedProblems {...props} profiles={profiles} /> : <ProblemList {...props} />;
}

function FederatedProblems({ all, well, profiles }: ProblemsProps & { profiles: Kind }) {
  const live = useObjects(pathOf(profiles, NAMESPACE));
  void live.changes.value;
  if (live.state.value === 'loading' && !all.length) return null;

  const ofMembers = memberProblems([...live.rows.values()].map((item) => item.object));
  return <ProblemList all={[...all, ...ofMembers].sort((a, b) => Number(b.grave) - Number(a.grave))} well={well} />;
}

function ProblemList({ all, well }: ProblemsProps) {
  if (!all.length) return <p class="well"><Mark tone="good" /> No problems detected: {well}.</p>;
  const entry = (one: Problem) => (
    <li key={one.key}>
      <Mark tone={one.grave ? 'bad' : 'wait'} />
      <div>
        <strong>{one.route ? <a href={to(one.route)}>{one.what}</a> : one.what}</strong>
        <p>{one.why || (one.pod && <Why pod={one.pod} />)}</p>
      </div>
    </li>
  );
  return (
    <section class="problems" aria-labelledby="problems-title">
      <h2 id="problems-title">Problems</h2>
      <ul>{all.slice(0, SHOWN).map(entry)}</ul>
      {all.length > SHOWN && (
        <details><summary>{all.length - SHOWN} more</summary><ul>{all.slice(SHOWN, 200).map(entry)}</ul></details>
      )}
    </section>
  );
}
