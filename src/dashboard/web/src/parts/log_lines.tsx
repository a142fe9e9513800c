/** The lines that a search found. Each can be expanded to show its neighbors in the same stream. */

import { useLayoutEffect, useMemo, useRef, useState } from 'preact/hooks';
import { useLogSearch } from '../api/logs';
import { originName, printable, type ResultLine, summary } from '../model/log_results';

const CONTEXT_LINES = 10;
/** Longer lines are shortened, so that lines of megabytes do not freeze the page. */
const MAX_CHARS = 2000;
const MAX_EXPANDED_CHARS = 100_000;
/** Within this many pixels of the end, the list scrolls with new lines. */
const END_MARGIN = 40;

const CLOCK = new Intl.DateTimeFormat(undefined, {
  month: 'short', day: '2-digit', hour: '2-digit', minute: '2-digit', second: '2-digit', fractionalSecondDigits: 3, hourCycle: 'h23',
});

function Text({ text, max }: { text: string; max: number }) {
  return (
    <span class="text">
      {printable(text.slice(0, max))}
      {text.length > max && <i class="quiet"> … {(text.length - max).toLocaleString()} more characters</i>}
    </span>
  );
}

export function LogLines({ lines }: { lines: ResultLine[] }) {
  const list = useRef<HTMLUListElement>(null);
  const isAtEnd = useRef(true);
  useLayoutEffect(() => {
    // New lines must not move an expanded line out of view.
    if (list.current && isAtEnd.current && !list.current.querySelector('.context')) list.current.scrollTop = list.current.scrollHeight;
  }, [lines]);
  const onScroll = () => {
    const view = list.current;
    if (view) isAtEnd.current = view.scrollTop + view.clientHeight > view.scrollHeight - END_MARGIN;
  };
  return (
    <ul class="lines" ref={list} tabIndex={0} aria-label="Log lines" onScroll={onScroll}>
      {lines.map((line) => <Row key={line.key} line={line} />)}
    </ul>
  );
}

function Row({ line }: { line: ResultLine }) {
  const [isExpanded, expand] = useState(false);
  // Following renders the list ten times a second.
  return useMemo(() => {
    const name = originName(line.origin);
    return (
      <li class={line.channel} data-source={line.origin.source}>
        <button type="button" aria-expanded={isExpanded} title="Show the lines around this one" onClick={() => expand(!isExpanded)}>
          <time dateTime={line.time}>{CLOCK.format(new Date(line.time))}</time>
        </button>
        <span class="origin quiet" title={name}>{name}</span>
        <Text text={summary(line)} max={MAX_CHARS} />
        {isExpanded && <Context line={line} />}
      </li>
    );
  }, [line, isExpanded]);
}

function Context({ line }: { line: ResultLine }) {
  const { id, source, node, namespace, pod, restartCount } = line.origin;
  // The user's permission may be limited to this namespace or pod.
  const scope = { ...(namespace && { namespace }), ...(pod && { pod }) };
  const results = useLogSearch(new URLSearchParams({ source, ...scope, stream: id, offset: `${line.offset}`, context: `${CONTEXT_LINES}` }));
  const facts = [originName(line.origin), source === 'containers' && `on ${node}`, restartCount && `restart ${restartCount}`, line.time];
  const box = useRef<HTMLDivElement>(null);
  useLayoutEffect(() => void box.current?.scrollIntoView({ block: 'nearest' }), [results.state]);
  return (
    <div class="context" ref={box}>
      <p class="quiet">{facts.filter(Boolean).join(' · ')}</p>
      {results.lines.map((one) => (
        <p key={one.key} aria-current={one.key === line.key ? 'true' : undefined}>
          <Text text={one.text} max={one.key === line.key ? MAX_EXPANDED_CHARS : MAX_CHARS} />
        </p>
      ))}
      {results.state === 'searching' && <p class="quiet">Loading…</p>}
      {results.state === 'complete' && !results.lines.length && <p class="quiet">No host that responded keeps the lines around this one.</p>}
      {results.error && <p class="bad" role="alert">{results.error}</p>}
    </div>
  );
}
