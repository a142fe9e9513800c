/** The first page: masters, nodes with their pods, and what is not well. */

import { useMemo } from 'preact/hooks';
import { kindNamed } from '../api/kinds';
import { loss } from '../api/link';
import { useObjects, useRows } from '../api/live';
import { masters, mastersState } from '../api/masters';
import { type Loaded, type Summaries, useSummaries } from '../api/summary';
import { coverageOf, refusalState, type SourceState } from '../model/coverage';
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
  if (!summaries || (summaries.isStale && !summaries.pods.value && !summaries.nodes.value)) {
    // Without a quorum the summaries never arrive, and these problems say why.
    const problems = masters.value ? mastersProblems(masters.value) : [];
    return (
      <div class="overview">
        <h1 class="hidden">Overview</h1>
        <Problems all={problems} sources={{ 'pods and nodes': summaries ? 'stale' : 'loading' }} well="" />
        <MastersPart />
      </div>
    );
  }
  return isLarge(summaries.pods.value, summaries.nodes.value) ? <Summarized {...summaries} /> : <Drawn within={within} />;
}

/** A large cluster: counts, and only the nodes and pods that have problems. */
function Summarized({ pods, nodes, warnings, isStale }: Summaries) {
  const counts = pods.value;
  const things = nodes.value?.items ?? [];
  const listed = counts ? rowsOf(counts).map(podReader(counts.columnDefinitions ?? [], lately.value)).map(asUnhealthy) : NONE;
  const stateOf = ({ refusal }: Loaded<unknown>): SourceState => (refusal ? refusalState(refusal) : isStale ? 'stale' : 'current');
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
      <Problems all={problems} sources={{ nodes: stateOf(nodes), pods: stateOf(pods) }} well={`${summary(things.length, counts?.ready)}; crash loops are not checked in a cluster of this size`} />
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

/** A summary lists only unhealthy pods, whatever their cells say. */
function asUnhealthy(pod: PodRow): PodRow {
  return pod.health === 'ready' ? { ...pod, health: 'starting' } : pod;
}

/** A small cluster: every node with its pods, kept current by watches. */
function Drawn({ within }: { within: string }) {
  const pods = useRows(`${within}/pods`);
  const nodes = useObjects('/api/v1/nodes');
  const events = useObjects(`${within}/events`, { fieldSelector: 'type=Warning' });
  void nodes.changes.value;

  // The masters are told of every other second, and there may be many thousand pods.
  const time = lately.value;
  const all = useMemo(() => [...pods.rows.values()].map(podReader(pods.columns.value, time)), [pods, pods.changes.value, time]);
  const placed = useMemo(() => byNode(all), [all]);
  const ofObjects = useMemo(() => {
    const warnings = [...events.rows.values()].map((item) => item.object);
    return [...podsProblems(all, warnings, time), ...warningsProblems(warnings, time)];
  }, [all, events, events.changes.value, time]);
  const things = [...nodes.rows.values()].map((item) => item.object);
  const sources = { nodes: nodes.sourceState, pods: pods.sourceState, events: events.sourceState };
  const readyPods = pods.refusal.value ? undefined : all.filter((pod) => pod.health === 'ready').length;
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
      <Problems all={problems} sources={sources} well={summary(things.length, readyPods)} />
      <MastersPart />
      <section aria-labelledby="nodes-title">
        <h2 id="nodes-title">Nodes and pods</h2>
        <Refusal of={nodes.refusal.value} what="nodes" />
        <Refusal of={pods.refusal.value} what="pods in all namespaces; select a namespace above" />
        <div class={sources.nodes === 'stale' || sources.pods === 'stale' ? 'boxes stale' : 'boxes'}>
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

function summary(nodes: number, readyPods: number | undefined): string {
  const parts = [
    masters.value && `${masters.value.members.length} masters`,
    nodes > 0 && `${nodes} nodes`,
    readyPods !== undefined && `${readyPods} pods ready`,
  ];
  return parts.filter(Boolean).join(', ');
}

const SHOWN = 8;

interface ProblemsProps {
  all: Problem[];
  /** Where `all` comes from, apart from the masters. */
  sources: Record<string, SourceState>;
  /** What to say if there are none. */
  well: string;
}

function Problems(props: ProblemsProps) {
  const profiles = kindNamed(PROFILES);
  return profiles ? <FederatedProblems {...props} profiles={profiles} /> : <ProblemList {...props} />;
}

function FederatedProblems({ all, sources, well, profiles }: ProblemsProps & { profiles: Kind }) {
  const live = useObjects(pathOf(profiles, NAMESPACE));
  void live.changes.value;

  const ofMembers = memberProblems([...live.rows.values()].map((item) => item.object));
  return <ProblemList all={[...all, ...ofMembers].sort((a, b) => Number(b.grave) - Number(a.grave))} sources={{ ...sources, 'federation members': live.sourceState }} well={well} />;
}

function ProblemList({ all, sources, well }: ProblemsProps) {
  const coverage = coverageOf({ masters: mastersState(), ...sources }, !loss.value);
  if (!all.length && coverage.state === 'loading') return <p class="waiting">Loading…</p>;
  if (!all.length && coverage.state === 'known') {
    if (!coverage.unchecked.length) return <p class="well"><Mark tone="good" /> No problems detected: {well}.</p>;
    return <p class="well"><Mark tone="off" /> No problems in what you may view{well && `: ${well}`}. Not checked: {coverage.unchecked.join(', ')}.</p>;
  }

  const unknown = coverage.state === 'unknown' && { key: 'unknown', grave: false, what: 'Cluster state unknown', why: `${coverage.why} Anything below may be out of date.` };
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
      <ul>{unknown && entry(unknown)}{all.slice(0, SHOWN).map(entry)}</ul>
      {all.length > SHOWN && (
        <details><summary>{all.length - SHOWN} more</summary><ul>{all.slice(SHOWN, 200).map(entry)}</ul></details>
      )}
    </section>
  );
}
