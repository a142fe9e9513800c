/** What a pod or a node has used over the last hour. */

import { useEffect, useState } from 'preact/hooks';
import { json } from '../api/request';
import { Refused, words } from '../api/status';
import { ceiling, line, type Point } from '../model/chart';
import type { Thing } from '../model/object';
import { bytes, cores, quantity } from '../model/quantity';

interface Used {
  cpu: string;
  memory: string;
}

interface Metrics {
  timestamp: string;
  usage?: Used;
  containers?: { usage: Used }[];
  past?: (Used & { timestamp: string })[];
}

/** Nodes read their counters once a minute: nobody can be told sooner. */
const PACE = 60_000;

export function Usage({ of }: { of: Thing }) {
  const [metrics, setMetrics] = useState<Metrics | null>(null);
  const [why, setWhy] = useState('');
  const { name, namespace } = of.metadata;
  useEffect(() => {
    const within = namespace ? `namespaces/${encodeURIComponent(namespace)}/pods` : 'nodes';
    const ask = () => {
      if (document.hidden) return;
      json<Metrics>(`/apis/metrics.k8s.io/v1beta1/${within}/${encodeURIComponent(name)}?past=true`)
        .then((found) => { setMetrics(found); setWhy(''); })
        .catch((error: unknown) => setWhy(error instanceof Refused && error.code === 404 ? 'Metrics not available: the resource is not running.' : words(error)));
    };
    ask();
    const timer = setInterval(ask, PACE);
    return () => clearInterval(timer);
  }, [of.metadata.uid]);

  const now = metrics?.usage ? [metrics.usage] : (metrics?.containers ?? []).map((one) => one.usage);
  const series = (field: keyof Used): Point[] => [
    ...(metrics?.past ?? []).map((one) => ({ time: Date.parse(one.timestamp), value: quantity(one[field]) })),
    ...(metrics ? [{ time: Date.parse(metrics.timestamp), value: now.reduce((sum, one) => sum + quantity(one[field]), 0) }] : []),
  ];
  return (
    <section>
      <h2>Resource usage (last hour)</h2>
      {!metrics && <p class="empty">{why || 'Loading…'}</p>}
      {metrics && (
        <div class="charts">
          <Chart title="CPU usage" points={series('cpu')} say={cores} />
          <Chart title="Memory usage" points={series('memory')} say={bytes} />
        </div>
      )}
    </section>
  );
}

const [WIDTH, HEIGHT] = [360, 80];

function Chart({ title, points, say }: { title: string; points: Point[]; say: (value: number) => string }) {
  const last = points.at(-1);
  const highest = Math.max(...points.map((point) => point.value));
  const top = ceiling(highest);
  const path = line(points, top, last?.time ?? 0, WIDTH, HEIGHT);
  return (
    <figure>
      <figcaption>{title} <strong>{say(last?.value ?? 0)}</strong> <span class="quiet">current, {say(highest)} peak</span></figcaption>
      <svg viewBox={`0 -4 ${WIDTH} ${HEIGHT + 8}`} preserveAspectRatio="none" role="img" aria-label={`${title}: ${say(last?.value ?? 0)} current, ${say(highest)} peak in the last hour`}>
        <path class="grid" d={`M0 0H${WIDTH}M0 ${HEIGHT / 2}H${WIDTH}M0 ${HEIGHT}H${WIDTH}`} />
        <path class="line" d={points.length > 1 ? path : `M${WIDTH - 2} ${HEIGHT * (1 - (last?.value ?? 0) / top)}h2`} />
      </svg>
      <p class="quiet axis"><span>1 hour ago</span><span>scale: 0 to {say(top)}</span><span>now</span></p>
    </figure>
  );
}
