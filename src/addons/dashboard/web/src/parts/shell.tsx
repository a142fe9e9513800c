import { useEffect, useRef, useState } from 'preact/hooks';
import { openShell } from '../api/shell';
import type { Thing } from '../model/object';
import { containers } from '../model/pod';
import { ContainerChoice } from './choice';

export function Shell({ pod }: { pod: Thing }) {
  const { name, namespace = '', uid } = pod.metadata;
  const running = containers(pod).filter((one) => one.runs);
  const [chosen, choose] = useState(running[0]?.name ?? '');
  const firstRunning = running[0]?.name;
  const [ended, setEnded] = useState('');
  const [isOpen, setOpen] = useState(false);
  const [round, again] = useState(0);
  const box = useRef<HTMLDivElement>(null);

  // The tab may be opened before a container runs. Later, the choice stays, so that the last output remains readable.
  useEffect(() => {
    if (!chosen && firstRunning) choose(firstRunning);
  }, [firstRunning]);

  useEffect(() => {
    if (!box.current || !chosen) return;
    let close: (() => void) | undefined;
    let left = false;
    setEnded('');
    setOpen(false);
    const path = `/api/v1/namespaces/${encodeURIComponent(namespace)}/pods/${encodeURIComponent(name)}`;
    import('./terminal')
      .then(({ open }) => {
        if (left || !box.current) return;
        close = open(box.current, (terminal) => {
          const session = openShell(path, chosen, {
            opened: () => {
              setOpen(true);
              session.resize(terminal.cols, terminal.rows);
            },
            output: (bytes) => terminal.write(bytes),
            ended: setEnded,
          });
          return session;
        });
      })
      .catch(() => setEnded('Failed to load the terminal: the dashboard version differs from the master’s. Reload the page.'));
    return () => {
      left = true;
      close?.();
    };
  }, [uid, chosen, round]);

  if (!chosen) return <p class="empty">This pod has no running containers. The terminal opens when one starts.</p>;
  const offered = containers(pod).filter((one) => one.runs || one.name === chosen);
  return (
    <div class="shell">
      <div class="tools">
        {offered.length > 1 && <ContainerChoice all={offered} value={chosen} choose={choose} />}
        {!isOpen && !ended && <span class="quiet" role="status">Connecting…</span>}
        {ended && <span role="alert">{ended} <button type="button" onClick={() => again(round + 1)}>Reconnect</button></span>}
      </div>
      <div class="screen" ref={box} key={`${chosen} ${round}`} />
    </div>
  );
}
