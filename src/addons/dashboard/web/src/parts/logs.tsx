/** A container's log as it is written. */

import { useEffect, useRef, useState } from 'preact/hooks';
import { recovered, whileHeard } from '../api/link';
import { lines, request } from '../api/request';
import { Refused, words } from '../api/status';
import { type Line, LogReader } from '../model/log';
import type { Thing } from '../model/object';
import { containers } from '../model/pod';
import { ContainerChoice } from './choice';

const TAIL = '1000';
const MOST = 20_000;

export function Logs({ pod }: { pod: Thing }) {
  const { name, namespace = '' } = pod.metadata;
  const all = containers(pod);
  const [chosen, choose] = useState(all.find((one) => !one.init)?.name ?? '');
  const [before, setBefore] = useState(false);
  const [times, setTimes] = useState(false);
  const [word, setWord] = useState('');
  const [said, say] = useState('');
  const box = useRef<HTMLPreElement>(null);
  const kept = useRef<Line[]>([]);
  const container = all.find((one) => one.name === chosen);
  const follows = !!container?.runs && !before;

  const text = (some: Line[]) =>
    some.filter((line) => line.text.toLowerCase().includes(word.toLowerCase())).map((line) => `${times ? `${line.time}  ` : ''}${line.text}\n`).join('');
  const shown = useRef(text);
  shown.current = text;
  const add = (some: Line[]) => {
    const view = box.current;
    if (!view) return;
    kept.current.push(...some);
    const atEnd = view.scrollTop + view.clientHeight > view.scrollHeight - 40;
    if (kept.current.length > MOST) {
      kept.current = kept.current.slice(-MOST / 2);
      view.textContent = shown.current(kept.current);
    } else {
      view.append(shown.current(some));
    }
    if (atEnd) view.scrollTop = view.scrollHeight;
  };

  useEffect(() => {
    const view = box.current;
    if (!view) return;
    view.textContent = shown.current(kept.current);
    view.scrollTop = view.scrollHeight;
  }, [word, times]);

  useEffect(() => {
    const stop = new AbortController();
    const reader = new LogReader();
    kept.current = [];
    if (box.current) box.current.textContent = '';
    const read = async () => {
      say('Connecting…');
      for (;;) {
        let failure = 'Connection lost';
        const from = reader.resume();
        const query = new URLSearchParams({
          container: chosen,
          timestamps: 'true',
          ...(follows && { follow: 'true' }),
          ...(before && { previous: 'true' }),
          ...(from ? { sinceTime: from } : { tailLines: TAIL }),
        });
        const path = `/api/v1/namespaces/${encodeURIComponent(namespace)}/pods/${encodeURIComponent(name)}/log?${query}`;
        try {
          const answer = await request(path, { accept: '*/*', signal: whileHeard(stop.signal) });
          say(follows ? 'Following logs.' : '');
          for await (const some of lines(answer)) add(reader.read(some));
          if (!follows) return;
        } catch (error) {
          if (stop.signal.aborted) return;
          if (error instanceof Refused && !error.passes) return say(words(error));
          if (error instanceof Refused && error.isFromMaster) failure = words(error);
        }
        if (stop.signal.aborted) return;
        say(`${failure}. The log resumes after reconnecting.`);
        await recovered();
      }
    };
    void read();
    return () => stop.abort();
  }, [pod.metadata.uid, chosen, before, follows, container?.restarts]);

  return (
    <div class="logs">
      <div class="tools">
        {all.length > 1 && <ContainerChoice all={all} value={chosen} choose={choose} />}
        <input type="search" aria-label="Filter logs" placeholder="Filter logs" value={word} onInput={(event) => setWord(event.currentTarget.value)} />
        <label><input type="checkbox" checked={times} onChange={() => setTimes(!times)} /> Show timestamps</label>
        {!!container?.restarts && <label><input type="checkbox" checked={before} onChange={() => setBefore(!before)} /> Show previous logs</label>}
        <span class="quiet" role="status">{said}</span>
      </div>
      <pre ref={box} tabIndex={0} aria-label={`Logs from ${chosen}`} />
    </div>
  );
}
