import type { Thing } from '../model/object';
import { containers } from '../model/pod';
import { Mark } from './mark';

export function Containers({ pod }: { pod: Thing }) {
  return (
    <section>
      <h2>Containers</h2>
      <ul class="containers">
        {containers(pod).map((one) => (
          <li key={one.name}>
            <Mark tone={one.ready ? 'good' : one.state === 'Completed' ? 'off' : one.runs || one.state === 'ContainerCreating' ? 'wait' : 'bad'} />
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
