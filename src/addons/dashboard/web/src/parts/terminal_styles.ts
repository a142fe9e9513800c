/**
 * The terminal writes its colours and sizes into `<style>` elements, which this page's policy forbids, as it forbids all styles and
 * scripts that came from anywhere but the server's files. Those that are made during `work` are stylesheets instead, which only a
 * script of the page can make.
 */
export function withStylesheets(work: () => void): void {
  const make = document.createElement.bind(document);
  document.createElement = ((tag: string) => (tag === 'style' ? stylesheet(make('template')) : make(tag))) as typeof make;
  try {
    work();
  } finally {
    // The page's own property hides the browser's.
    delete (document as Partial<Document>).createElement;
  }
}

/** An element that shows nothing where it stands, and whose text is a stylesheet while it does. */
function stylesheet(element: HTMLElement): HTMLElement {
  const sheet = new CSSStyleSheet();
  document.adoptedStyleSheets.push(sheet);
  Object.defineProperty(element, 'textContent', { set: (text: string) => sheet.replaceSync(text) });
  element.remove = () => {
    document.adoptedStyleSheets = document.adoptedStyleSheets.filter((other) => other !== sheet);
    Element.prototype.remove.call(element);
  };
  return element;
}
