/** Matching lines over time. Each bar links to the search over its interval. */

import { bucketRange, type Histogram } from '../model/log_results';

const HEIGHT = 100;
/** Keeps a single line visible beside thousands. */
const MIN_BAR_HEIGHT = 4;

const local = (time: string) => new Date(time).toLocaleString();

export function LogHistogram({ histogram, link }: { histogram: Histogram; link: (from: string, to: string) => string }) {
  const { counts } = histogram;
  const highest = Math.max(1, ...counts);
  const total = counts.reduce((sum, count) => sum + count, 0);
  const bars = counts.map((count, index) => {
    if (!count) return null;
    const [from, to] = bucketRange(histogram, index);
    const height = Math.max(MIN_BAR_HEIGHT, (count / highest) * HEIGHT);
    const label = `${count.toLocaleString()} from ${local(from)} to ${local(to)}`;
    return (
      <a key={index} href={link(from, to)} aria-label={label}>
        <title>{label}</title>
        <rect class="target" x={index} y="0" width="1" height={HEIGHT} />
        <rect x={index + 0.08} y={HEIGHT - height} width="0.84" height={height} />
      </a>
    );
  });
  return (
    <>
      <svg viewBox={`0 0 ${counts.length} ${HEIGHT}`} preserveAspectRatio="none" role="group" aria-label="Matching lines over time">{bars}</svg>
      <figcaption class="axis quiet">
        <span>{local(histogram.since)}</span>
        <span>{total.toLocaleString()} matching {total === 1 ? 'line' : 'lines'}</span>
        <span>{local(histogram.until)}</span>
      </figcaption>
    </>
  );
}
