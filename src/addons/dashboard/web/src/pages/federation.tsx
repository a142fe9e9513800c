/** On the hub, the federation's clusters and placements. On another member, what the hub has placed there. */

import { kindNamed } from '../api/kinds';
import { useObjects } from '../api/live';
import { localCluster, type Member, memberOf, NAMESPACE, type Placement, placementOf, POLICIES, PROFILES } from '../model/federation';
import { type Kind, pathOf } from '../model/kind';
import { Age } from '../parts/age';
import { Mark } from '../parts/mark';
import { Refusal } from '../parts/refusal';
import { Rows } from '../parts/rows';
import { scope, to } from '../state';

const MAX_PLACEMENTS = 200;

export function FederationPage({ works }: { works: Kind }) {
  const membership = useObjects(`/api/v1/namespaces/${NAMESPACE}/configmaps`, { fieldSelector: 'metadata.name=membership' });
  void membership.changes.value;
  if (membership.state.value === 'loading') return <p class="waiting">Loading…</p>;
  const local = localCluster(membership.rows.get(`${NAMESPACE}/membership`)?.object);
  // A user who may not read the membership may still have placements.
  if (!local && !membership.refusal.value) return <p class="empty">This cluster is not in a federation.</p>;
  const [profiles, policies] = [kindNamed(PROFILES), kindNamed(POLICIES)];
  return (
    <div class="federation">
      <h1>Federation{local && <small>This cluster, {local.name}, is {local.isHub ? 'the hub' : 'a member'}.</small>}</h1>
      {local && !local.isHub ? (
        <section>
          <h2>Objects placed here</h2>
          <Rows kind={works} namespace={NAMESPACE} inline none="The hub has placed nothing on this cluster." />
          <p class="empty">The hub’s dashboard shows all clusters and placements.</p>
        </section>
      ) : (
        <>
          {profiles && <Clusters kind={profiles} hub={local?.name} />}
          {policies && <Placements kind={policies} />}
        </>
      )}
    </div>
  );
}

function Clusters({ kind, hub }: { kind: Kind; hub?: string }) {
  const live = useObjects(pathOf(kind, NAMESPACE));
  void live.changes.value;
  const members = [...live.rows.values()].flatMap((item) => memberOf(item.object) ?? []).sort((a, b) => a.name.localeCompare(b.name));
  return (
    <section>
      <h2>Clusters</h2>
      <Refusal of={live.refusal.value} what="clusters" />
      {live.state.value === 'loading' && <p class="waiting">Loading…</p>}
      <ul class="masters clusters">{members.map((member) => <ClusterCard key={member.name} of={member} isHub={member.name === hub} />)}</ul>
    </section>
  );
}

function ClusterCard({ of, isHub }: { of: Member; isHub: boolean }) {
  const facts = [['Zone', of.zone], ['Pods', of.podRanges]];
  return (
    <li class={isHub ? 'leads' : ''}>
      <h3><a href={to({ page: PROFILES, namespace: NAMESPACE, name: of.name })}>{of.name}</a> {isHub && <small>hub</small>}</h3>
      <p class="state"><Mark tone={of.tone} /> <span>{of.word}{of.since && <> for <Age time={of.since} /></>}</span></p>
      <dl>{facts.map(([name, value]) => value && <div key={name}><dt>{name}</dt><dd>{value}</dd></div>)}</dl>
    </li>
  );
}

function Placements({ kind }: { kind: Kind }) {
  const live = useObjects(pathOf(kind, scope.value));
  void live.changes.value;
  const rank = (one: Placement) => ['bad', 'wait', 'good'].indexOf(one.tone);
  const all = [...live.rows.values()]
    .map((item) => placementOf(item.object))
    .sort((a, b) => rank(a) - rank(b) || a.namespace.localeCompare(b.namespace) || a.name.localeCompare(b.name));
  return (
    <section>
      <h2>Placements</h2>
      <Refusal of={live.refusal.value} what={scope.value ? 'placements' : 'placements in all namespaces; select a namespace above'} />
      {live.state.value === 'loading' && <p class="waiting">Loading…</p>}
      {live.state.value === 'live' && !all.length && <p class="empty">No PlacementPolicies found.</p>}
      <ul class="placements">{all.slice(0, MAX_PLACEMENTS).map((one) => <PlacementCard key={`${one.namespace}/${one.name}`} of={one} />)}</ul>
      {all.length > MAX_PLACEMENTS && <p class="empty"><a href={to({ page: POLICIES })}>Show all {all.length} policies</a></p>}
    </section>
  );
}

function PlacementCard({ of }: { of: Placement }) {
  return (
    <li>
      <h3><a href={to({ page: POLICIES, namespace: of.namespace, name: of.name })}>{of.name}</a><small>{of.strategy}, in {of.namespace}</small></h3>
      <p class="state"><Mark tone={of.tone} /> {of.word}</p>
      {of.problems.map((problem) => <p key={problem} class="quiet">{problem}</p>)}
      <dl>
        {of.shares.map(({ cluster, tone, word }) => <div key={cluster}><dt><Mark tone={tone} /> {cluster}</dt><dd>{word}</dd></div>)}
      </dl>
    </li>
  );
}
