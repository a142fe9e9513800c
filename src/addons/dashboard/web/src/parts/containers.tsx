import type { Thing } from '../model/object';
import { containers, explain, isOverruled } from '../model/pod';
import { Mark } from './mark';

export function Containers({ pod }: { pod: Thing }) {
  const overruled = isOverruled(pod);
  return (
    <section>
      <h2>Containers</h2>
      {overruled && <p class="bad">{explain(pod)}</p>}
      <ul class="containers">
        {containers(pod).map((one) => (
          <li key={one.name}>
            <Mark tone={one.ready && !overruled ? 'good' : one.state === 'Completed' ? 'off' : one.runs || one.state === 'ContainerCreating' ? 'wait' : 'bad'} />
            <div>
              <strong>{one.name}</strong> <span class="quiet">{one.init ? 'init container, ' : ''}{one.image}</span>
              <p>
                {one.state}{one.runs && !one.ready && !one.init && ', not ready'}
                {one.restarts > 0 && `, restart count ${one.restarts}`}
                {one.why && `: ${one.why}`}
              </p>
            </div>
          </li>
        ))}
      </ul>
    </section>
  );
}
