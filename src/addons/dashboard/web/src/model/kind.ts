/** Kinds of objects, as the server's discovery names them. */

export interface Kind {
  group: string;
  version: string;
  plural: string;
  kind: string;
  namespaced: boolean;
  verbs: string[];
  parts: string[];
}

interface Discovered {
  items: {
    metadata: { name?: string };
    versions: {
      version: string;
      resources?: {
        resource: string;
        responseKind: { kind: string };
        scope: string;
        verbs: string[];
        subresources?: { subresource: string }[];
      }[];
    }[];
  }[];
}

/** All kinds that can be listed, each in the version that the server likes best. */
export function kindsOf(answers: Discovered[]): Kind[] {
  const found = new Map<string, Kind>();
  for (const { metadata, versions } of answers.flatMap((answer) => answer.items)) {
    for (const { version, resources } of versions) {
      for (const one of resources ?? []) {
        const kind: Kind = {
          group: metadata.name ?? '',
          version,
          plural: one.resource,
          kind: one.responseKind.kind,
          namespaced: one.scope === 'Namespaced',
          verbs: one.verbs,
          parts: (one.subresources ?? []).map((part) => part.subresource),
        };
        if (one.verbs.includes('list') && !found.has(idOf(kind))) found.set(idOf(kind), kind);
      }
    }
  }
  return [...found.values()];
}

/** `pods`, `deployments.apps`: as kubectl takes it. */
export function idOf(kind: Pick<Kind, 'plural' | 'group'>): string {
  return kind.group ? `${kind.plural}.${kind.group}` : kind.plural;
}

/** The path of a collection (all namespaces if none is given), of an object, or of a part of it. */
export function pathOf(kind: Kind, namespace = '', name = '', part = ''): string {
  const root = kind.group ? ['apis', kind.group, kind.version] : ['api', kind.version];
  const within = kind.namespaced && namespace ? ['namespaces', namespace] : [];
  const rest = [kind.plural, name, part].filter(Boolean);
  return `/${[...root, ...within, ...rest].map(encodeURIComponent).join('/')}`;
}

/** Of an owner or an event's subject, which are named by version and kind. */
export function kindOf(kinds: Kind[], apiVersion: string, name: string): Kind | undefined {
  const group = apiVersion.includes('/') ? apiVersion.split('/')[0] : '';
  return kinds.find((kind) => kind.kind === name && kind.group === group);
}
