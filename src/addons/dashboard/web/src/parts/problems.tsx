/** The masters' list of problems, or the statement that there are none. */

import { loss } from '../api/link';
import { type Problem, type Received, routeOf, verdictOf } from '../model/problems';
import { now, scope, to } from '../state';
import { Age } from './age';
import { Mark } from './mark';

const SHOWN = 8;

export function Problems({ received }: { received: Received }) {
  // A request to a dead machine takes long to fail, and the banner knows already.
  const failure = received.failure ?? (loss.value && !received.list ? `The master ${loss.value.why}` : undefined);
  const verdict = verdictOf({ ...received, failure }, now.value, scope.value);
  if (verdict.state === 'loading') return <p class="waiting">Loading…</p>;

  const { problems, omitted } = verdict;
  const unchecked = verdict.state === 'known' && verdict.hidden.length > 0 && `You may not view all ${verdict.hidden.join(', ')}.`;
  if (verdict.state === 'known' && !problems.length && !omitted) {
    if (unchecked) return <p class="well"><Mark tone="off" /> No problems in what you may view. {unchecked}</p>;
    return <p class="well"><Mark tone="good" /> No problems detected{scope.value && ` in the hosts or in namespace ${scope.value}`}.</p>;
  }

  const entries = problems.map((problem) => <Entry key={problem.id} of={problem} />);
  return (
    <section class="problems" aria-labelledby="problems-title">
      <h2 id="problems-title">Problems</h2>
      <ul>
        {verdict.state === 'unknown' && (
          <li>
            <Mark tone="wait" />
            <div><strong>Cluster state unknown</strong><p>{sentence(verdict.why)} Anything below may be out of date.</p></div>
          </li>
        )}
        {entries.slice(0, SHOWN)}
      </ul>
      {entries.length > SHOWN && <details><summary>{entries.length - SHOWN} more</summary><ul>{entries.slice(SHOWN)}</ul></details>}
      {omitted > 0 && <p class="quiet">The masters list only the first problems; {omitted} more are left out.</p>}
      {unchecked && <p class="quiet">{unchecked}</p>}
    </section>
  );
}

function sentence(text: string): string {
  return text.replace(/^./, (first) => first.toUpperCase()).replace(/\.?$/, '.');
}

function Entry({ of }: { of: Problem }) {
  const route = routeOf(of);
  return (
    <li>
      <Mark tone={of.severity === 'problem' ? 'bad' : 'wait'} />
      <div>
        <span>
          <strong>{route ? <a href={to(route)}>{of.summary}</a> : of.summary}</strong>
          {of.since && <small> for <Age time={of.since} /></small>}
        </span>
        <p>{of.cause}{of.next && <code>{of.next}</code>}</p>
      </div>
    </li>
  );
}
