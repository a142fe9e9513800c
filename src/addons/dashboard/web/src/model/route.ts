/** Where in the page one is, as the address has it after `#`. */

export interface Route {
  /** `overview`, `kinds`, `new`, `logs`, `volumes`, `federation`, or a kind's id. */
  page: string;
  /** Of an object; empty: the collection. */
  name: string;
  namespace: string;
  tab: string;
  /** Only this namespace is looked at; empty: all. */
  scope: string;
  filter: string;
  /** The page's own parameters. An empty one is left out of the address. */
  params: Record<string, string>;
}

const HOME: Route = { page: 'overview', name: '', namespace: '', tab: '', scope: '', filter: '', params: {} };
/** Stands where an object has no namespace. */
const NONE = '-';

export function parse(hash: string): Route {
  const [path = '', query = ''] = hash.replace(/^#?\/?/, '').split('?');
  const [page = '', namespace = '', name = '', tab = ''] = path.split('/').map(decode);
  const { in: scope = '', has: filter = '', ...params } = Object.fromEntries(new URLSearchParams(query));
  return {
    page: page || HOME.page,
    namespace: namespace === NONE ? '' : namespace,
    name,
    tab,
    scope,
    filter,
    params,
  };
}

export function href(route: Partial<Route>): string {
  const { page, namespace, name, tab, scope, filter, params } = { ...HOME, ...route };
  const steps = name ? [page, namespace || NONE, name, ...(tab ? [tab] : [])] : [page === HOME.page ? '' : page];
  const query = new URLSearchParams(Object.entries({ in: scope, has: filter, ...params }).filter(([, value]) => value)).toString();
  return `#/${steps.map(encodeURIComponent).join('/')}${query && `?${query}`}`;
}

function decode(text: string): string {
  try {
    return decodeURIComponent(text);
  } catch {
    return text;
  }
}
