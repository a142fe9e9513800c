/** The lines that a search found. Each can be expanded to show its fields, and its neighbors in the same stream. */

import { useLayoutEffect, useMemo, useRef, useState } from 'preact/hooks';
import { useLogSearch } from '../api/logs';
import { excerpt, parseLine, splitAtMatches } from '../model/log_line';
import { originName, printable, type ResultLine, summary } from '../model/log_results';

const CONTEXT_LINES = 10;
/** Longer lines are shortened, so that lines of megabytes do not freeze the page. */
const MAX_CHARS = 2000;
const MAX_EXPANDED_CHARS = 100_000;
/** About as many fit into a row of a small window. */
const VISIBLE_CHARS = 50;
/** Within this many pixels of the end, the list scrolls with new lines. */
const END_MARGIN = 40;

const CLOCK = new Intl.DateTimeFormat(undefined, {
  month: 'short', day: '2-digit', hour: '2-digit', minute: '2-digit', second: '2-digit', fractionalSecondDigits: 3, hourCycle: 'h23',
});

interface LineProps {
  line: ResultLine;
  /** What to highlight. */
  pattern?: RegExp;
}

function Text({ text, max, pattern }: { text: string; max: number; pattern?: RegExp }) {
  const shown = printable(text.slice(0, max));
  const parts = splitAtMatches(shown.slice(0, MAX_CHARS), pattern);

  return (
    <span class="text">
      {parts.map((part, index) => (index % 2 ? <mark key={index}>{part}</mark> : part))}
      {shown.slice(MAX_CHARS)}
      {text.length > max && <i class="quiet"> … {(text.length - max).toLocaleString()} more characters</i>}
    </span>
  );
}

export function LogLines({ lines, pattern }: { lines: ResultLine[]; pattern?: RegExp }) {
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
      {lines.map((line) => <Row key={line.key} line={line} pattern={pattern} />)}
    </ul>
  );
}

/** The message, arranged so that the row shows why the line matches. */
function rowText({ line, pattern }: LineProps): string {
  const message = summary(line);
  if (!pattern) return message;

  const searched = message.slice(0, MAX_CHARS);
  const index = searched.search(pattern);
  if (index >= 0) return index < VISIBLE_CHARS ? message : excerpt(searched, pattern);

  const pairs = parseLine(line.text).fields.map((field) => field.join('=')).join('\n').slice(0, MAX_CHARS).split('\n');
  const match = [...pairs, line.text.slice(0, MAX_CHARS)].map((text) => excerpt(text, pattern)).find(Boolean);
  return match ? `${message} · ${match}` : message;
}

function Row({ line, pattern }: LineProps) {
  const [isExpanded, expand] = useState(false);
  const onClick = (event: MouseEvent): void => {
    const target = event.target as Element;
    const isSelecting = !target.closest('button') && getSelection()?.type === 'Range';
    if (!isSelecting && !target.closest('.context')) expand(!isExpanded);
  };

  // Following renders the list ten times a second. A new pattern comes with a new list.
  return useMemo(() => {
    const name = originName(line.origin);
    return (
      <li data-level={line.level} data-source={line.origin.source} onClick={onClick}>
        <button type="button" aria-expanded={isExpanded} title="Show the fields and the lines around this one">
          <time dateTime={line.time}>{CLOCK.format(new Date(line.time))}</time>
        </button>
        <span class="level">{line.level}</span>
        <span class="origin quiet" title={name}>{name}</span>
        <Text text={rowText({ line, pattern })} max={MAX_CHARS} pattern={pattern} />
        {isExpanded && <Context line={line} pattern={pattern} />}
      </li>
    );
  }, [line, isExpanded]);
}

function Fields({ line, pattern }: LineProps) {
  return (
    <dl>
      {parseLine(line.text).fields.map(([name, value], index) => (
        <div key={index}>
          <dt class="quiet"><Text text={name} max={MAX_CHARS} /></dt>
          <dd>{value.split('\n').map((part, row) => <p key={row}><Text text={part} max={MAX_CHARS} pattern={pattern} /></p>)}</dd>
        </div>
      ))}
    </dl>
  );
}

function Context({ line, pattern }: LineProps) {
  const { id, source, node, namespace, pod, restartCount } = line.origin;
  // The user's permission may be limited to this namespace or pod.
  const scope = { ...(namespace && { namespace }), ...(pod && { pod }) };
  const results = useLogSearch(new URLSearchParams({ source, ...scope, stream: id, offset: `${line.offset}`, context: `${CONTEXT_LINES}` }));
  const facts = [originName(line.origin), source === 'containers' && `on ${node}`, restartCount && `restart ${restartCount}`, line.channel, line.time];
  const box = useRef<HTMLDivElement>(null);
  useLayoutEffect(() => void box.current?.parentElement?.scrollIntoView({ block: 'nearest' }), [results.state]);
  return (
    <div class="context" ref={box}>
      <p class="quiet">{facts.filter(Boolean).join(' · ')}</p>
      <Fields line={line} pattern={pattern} />
      {results.lines.map((one) => (
        <p key={one.key} aria-current={one.key === line.key ? 'true' : undefined}>
          <Text text={one.text} max={one.key === line.key ? MAX_EXPANDED_CHARS : MAX_CHARS} pattern={pattern} />
        </p>
      ))}
      {results.state === 'searching' && <p class="quiet">Loading…</p>}
      {results.state === 'complete' && !results.lines.length && <p class="quiet">No host that responded keeps the lines around this one.</p>}
      {results.error && <p class="bad" role="alert">{results.error}</p>}
    </div>
  );
}
