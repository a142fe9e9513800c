/** A text field for YAML that knows what may be written where the cursor stands. */

import { useLayoutEffect, useRef, useState } from 'preact/hooks';
import type { Hint } from '../model/schema';
import { placeAt } from '../model/yaml';

interface Props {
  label: string;
  value: string;
  change: (text: string) => void;
  readOnly: boolean;
  hints: (path: string[], begun: string, value: boolean, cursor: number) => Hint[];
}

interface Offer {
  hints: Hint[];
  begun: string;
  chosen: number;
  /** Where the word begins, in characters and lines. */
  column: number;
  line: number;
}

const SHOWN = 8;
/** The height of a line, as the stylesheet has it (rem). */
const LINE = 1.5;
/** Longer texts are not coloured: that would take longer than a keystroke may. */
const COLOURED = 100_000;
const PARTS = /^(\s*(?:- +)*)(?:(#.*)|([^\s#:][^#:]*:)(?=\s|$)(.*)|(.*))$/;

export function Editor({ label, value, change, readOnly, hints }: Props) {
  const area = useRef<HTMLTextAreaElement>(null);
  const colours = useRef<HTMLPreElement>(null);
  const [offer, setOffer] = useState<Offer | null>(null);
  const [scrolled, setScrolled] = useState({ top: 0, left: 0 });
  const scroll = () => {
    if (!area.current) return;
    const { scrollTop: top, scrollLeft: left } = area.current;
    setScrolled({ top, left });
    colours.current?.scrollTo({ top, left, behavior: 'instant' });
  };
  useLayoutEffect(scroll, [value]);

  const look = (asked: boolean) => {
    const field = area.current;
    if (!field) return;
    const place = field.selectionStart === field.selectionEnd ? placeAt(field.value, field.selectionStart) : undefined;
    const found = place && (asked || place.begun) ? hints(place.path, place.begun, place.value, field.selectionStart) : [];
    // What is written out already needs no help.
    if (!place || !found.length || (found.length === 1 && found[0]!.word === place.begun)) return setOffer(null);
    const before = field.value.slice(0, field.selectionStart).split('\n');
    setOffer({
      hints: found.slice(0, SHOWN),
      begun: place.begun,
      chosen: 0,
      column: before.at(-1)!.length - place.begun.length,
      line: before.length,
    });
  };

  // As typed: the browser can undo it.
  const type = (text: string, instead = 0) => {
    const field = area.current!;
    field.focus();
    field.setSelectionRange(field.selectionStart - instead, field.selectionEnd);
    if (!document.execCommand('insertText', false, text)) {
      field.setRangeText(text, field.selectionStart, field.selectionEnd, 'end');
      change(field.value);
    }
  };
  const take = (hint: Hint) => {
    const indent = ' '.repeat(offer!.column);
    setOffer(null);
    type(hint.insert.replaceAll('\n', `\n${indent}`), offer!.begun.length);
  };

  const key = (event: KeyboardEvent) => {
    if (readOnly) return;
    if (event.key === ' ' && event.ctrlKey) {
      event.preventDefault();
      return look(true);
    }
    if (offer) {
      const step = { ArrowDown: 1, ArrowUp: -1 }[event.key];
      if (step) setOffer({ ...offer, chosen: (offer.chosen + step + offer.hints.length) % offer.hints.length });
      else if (event.key === 'Enter' || event.key === 'Tab') take(offer.hints[offer.chosen]!);
      else if (event.key === 'Escape') setOffer(null);
      else return;
      event.preventDefault();
      return;
    }
    if (event.key === 'Enter' && !event.shiftKey) {
      const field = area.current!;
      const line = field.value.slice(0, field.selectionStart).split('\n').at(-1)!;
      event.preventDefault();
      type(`\n${/^\s*(?:- +)*/.exec(line)![0].replaceAll('-', ' ')}${/:\s*$/.test(line) ? '  ' : ''}`);
    }
  };

  const hint = offer?.hints[offer.chosen];
  return (
    <div class="editor">
      {value.length < COLOURED && <pre ref={colours} aria-hidden="true">{value.split('\n').map(coloured)}{'\n'}</pre>}
      <textarea
        ref={area}
        class={value.length < COLOURED ? 'over' : ''}
        aria-label={label}
        aria-autocomplete="list"
        aria-controls="hints"
        aria-activedescendant={offer ? `hint-${offer.chosen}` : undefined}
        spellcheck={false}
        autocapitalize="off"
        autocomplete="off"
        wrap="off"
        readOnly={readOnly}
        value={value}
        onInput={(event) => { change(event.currentTarget.value); look(false); }}
        onKeyDown={key}
        onScroll={scroll}
        onBlur={() => setOffer(null)}
        onClick={() => setOffer(null)}
      />
      {offer && (
        <div class="offer" style={{ top: `calc(${offer.line * LINE}rem - ${scrolled.top}px)`, left: `calc(${offer.column}ch - ${scrolled.left}px)` }}>
          <ul id="hints" role="listbox" aria-label="Suggestions">
            {offer.hints.map((one, at) => (
              <li
                key={one.word}
                id={`hint-${at}`}
                role="option"
                aria-selected={at === offer.chosen}
                onMouseDown={(event) => { event.preventDefault(); take(one); }}
              >
                {one.word} <span>{one.type}</span>
              </li>
            ))}
          </ul>
          {hint?.description && <p>{hint.description.length > 260 ? `${hint.description.slice(0, 260)}…` : hint.description}</p>}
        </div>
      )}
    </div>
  );
}

function coloured(line: string, at: number) {
  const [, indent = '', comment, name, rest, other] = PARTS.exec(line) ?? [];
  return (
    <>
      {at > 0 && '\n'}{indent}
      {comment && <i>{comment}</i>}
      {name && <b>{name}</b>}{rest}{other}
    </>
  );
}
