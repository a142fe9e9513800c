/** A container's log over more than one connection: no line twice. */

export interface Line {
  time: string;
  text: string;
}

// What programs say to terminals: colours, titles, and going back in a line.
const ESCAPES = /\x1b(?:\[[0-?]*[ -/]*[@-~]|\][^\x07\x1b]*(?:\x07|\x1b\\)|[@-Z\\-_])|\r/g;

export function stripEscapes(text: string): string {
  return text.replace(ESCAPES, '');
}

export class LogReader {
  private last = '';
  /** Lines of the same moment as the last: they come again when one goes on from there. */
  private same = new Set<string>();
  private resumed = false;

  /** The time to go on from; empty: from the beginning. */
  resume(): string {
    this.resumed = true;
    return this.last;
  }

  /** Of lines with timestamps, those that are new. */
  read(lines: string[]): Line[] {
    const fresh: Line[] = [];
    for (const line of lines) {
      const cut = line.indexOf(' ');
      const time = cut < 0 ? '' : line.slice(0, cut);
      if (this.resumed && (time < this.last || (time === this.last && this.same.has(line)))) continue;
      if (time !== this.last) this.same.clear();
      this.last = time;
      this.same.add(line);
      fresh.push({ time, text: stripEscapes(line.slice(cut + 1)) });
    }
    return fresh;
  }
}
