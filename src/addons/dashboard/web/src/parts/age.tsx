import { since } from '../model/time';
import { now } from '../state';

export function Age({ time }: { time?: string | null }) {
  return <time dateTime={time ?? ''} title={time ? new Date(time).toLocaleString() : ''}>{since(time, now.value)}</time>;
}
