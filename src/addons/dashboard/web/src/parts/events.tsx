import { useObjects } from '../api/live';
import { lastSeen, text, type Thing } from '../model/object';
import { span } from '../model/time';
import { now } from '../state';
import { Mark } from './mark';
import { Refusal } from './refusal';

export function Events({ of }: { of: Thing }) {
  const { namespace, name } = of.metadata;
  // Those of what has no namespace are kept in `default`.
  const path = `/api/v1/namespaces/${encodeURIComponent(namespace ?? 'default')}/events`;
  const live = useObjects(path, { fieldSelector: `involvedObject.kind=${of.kind},involvedObject.name=${name}` });
  void live.changes.value;
  const all = [...live.rows.values()].map((item) => item.object).sort((a, b) => lastSeen(b) - lastSeen(a));
  if (live.refusal.value) return <Refusal of={live.refusal.value} what="events" />;
  if (!all.length) return <p class="empty">{live.state.value === 'loading' ? 'Loading…' : 'No events found in the last hour.'}</p>;
  return (
    <ul class="events">
      {all.map((event) => {
        const times = Number(text(event, 'series', 'count') || text(event, 'count')) || 1;
        return (
          <li key={event.metadata.name}>
            <Mark tone={event.type === 'Warning' ? 'bad' : 'off'} />
            <div>
              <strong>{text(event, 'reason')}</strong>{' '}
              <span class="quiet">{span(now.value - lastSeen(event))} ago{times > 1 && `, ${times} times`}</span>
              <p>{text(event, 'message')}</p>
            </div>
          </li>
        );
      })}
    </ul>
  );
}
