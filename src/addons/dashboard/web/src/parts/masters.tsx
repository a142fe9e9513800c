import { masters, mastersRefused, mastersStale } from '../api/masters';
import { leaderOf, type Master, type Masters, stateOf } from '../model/masters';
import { bytes } from '../model/quantity';
import { span } from '../model/time';
import { Mark } from './mark';
import { Refusal } from './refusal';

export function MastersPart() {
  const known = masters.value;
  const isStale = mastersStale.value;
  return (
    <section aria-labelledby="masters-title">
      <h2 id="masters-title">Masters</h2>
      <Refusal of={mastersRefused.value} what="masters" />
      {known && isStale && (
        <ul class="masters">{known.members.map((master) => <li key={master.id}><h3>{master.name}</h3><p class="state"><Mark tone="off" /> unknown</p></li>)}</ul>
      )}
      {known && !isStale && (
        <>
          <Leadership of={known} />
          <ul class="masters">{known.members.map((master) => <Card key={master.id} of={master} leads={master === leaderOf(known)} />)}</ul>
        </>
      )}
    </section>
  );
}

function Leadership({ of }: { of: Masters }) {
  const leader = leaderOf(of);
  if (!leader) return <p class="leadership">No leader elected (term {of.term}).</p>;
  const change = of.leaderChange;
  return (
    <p class="leadership">
      <strong>{leader.name}</strong> {change ? `has been the leader for ${span(change.agoMillis)}` : 'is the leader'} (term {of.term})
      {change ? `: ${change.why}.` : '.'}
    </p>
  );
}

function Card({ of, leads }: { of: Master; leads: boolean }) {
  const { well, word } = stateOf(of);
  const facts: [string, string | undefined][] = [
    ['Lag', of.lag === undefined || of.lag === null ? undefined : of.lag === 1 ? '1 entry' : `${of.lag} entries`],
    ['Revision', of.revision?.toLocaleString('en')],
    ['Disk free', of.diskFree === undefined ? undefined : bytes(of.diskFree)],
    ['Version', of.version && `v${of.version}`],
  ];
  return (
    <li class={leads ? 'leads' : ''}>
      <h3>{of.name} <small>{leads ? 'leader' : of.voter ? 'follower' : 'learner'}</small></h3>
      <p class="state"><Mark tone={well ? 'good' : 'bad'} /> {word}</p>
      <dl>{facts.map(([name, value]) => value && <div key={name}><dt>{name}</dt><dd title={value}>{value}</dd></div>)}</dl>
    </li>
  );
}
