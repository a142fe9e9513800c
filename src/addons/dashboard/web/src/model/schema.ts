/** What the server's schema says of a place in a document. */

export interface Schema {
  $ref?: string;
  allOf?: Schema[];
  type?: string;
  format?: string;
  description?: string;
  properties?: Record<string, Schema>;
  additionalProperties?: Schema | boolean;
  items?: Schema;
  enum?: unknown[];
  required?: string[];
  'x-kubernetes-group-version-kind'?: { group: string; version: string; kind: string }[];
}

export type Schemas = Record<string, Schema>;

export interface Hint {
  word: string;
  /** What is put in for it: with the colon, and the beginning of what it holds. */
  insert: string;
  type: string;
  description: string;
}

function resolved(schemas: Schemas, schema: Schema | undefined): Schema | undefined {
  for (let steps = 0; schema && steps < 10; steps++) {
    const [other] = schema.allOf ?? [];
    const ref = schema.$ref ?? other?.$ref;
    if (!ref) return other && !schema.properties ? { ...other, ...schema, allOf: undefined } : schema;
    const found: Schema | undefined = schemas[ref.split('/').at(-1)!];
    schema = found && { ...found, description: schema.description ?? found.description };
  }
  return schema;
}

/** The schema of a whole kind. */
export function schemaOf(schemas: Schemas, group: string, version: string, kind: string): Schema | undefined {
  const named = (one: { group: string; version: string; kind: string }) => one.group === group && one.version === version && one.kind === kind;
  return Object.values(schemas).find((schema) => schema['x-kubernetes-group-version-kind']?.some(named) && schema.properties?.metadata);
}

function inside(schemas: Schemas, root: Schema, path: string[]): Schema | undefined {
  return path.reduce<Schema | undefined>((outer, name) => {
    if (name === '[]') return resolved(schemas, outer?.items);
    const more = outer?.additionalProperties;
    return resolved(schemas, outer?.properties?.[name] ?? (typeof more === 'object' ? more : undefined));
  }, resolved(schemas, root));
}

/** What may be written at a place, what begins with `begun` first and what is required before the rest. */
export function hints(schemas: Schemas, root: Schema, path: string[], begun: string, value: boolean): Hint[] {
  const here = inside(schemas, root, path);
  const low = begun.toLowerCase();
  const order = (hint: Hint) => (hint.word.toLowerCase().startsWith(low) ? 0 : 1);
  if (value) {
    const values = here?.enum ?? (here?.type === 'boolean' ? [true, false] : []);
    const all = values.map(String).map((word) => ({ word, insert: word, type: '', description: '' }));
    return all.filter((hint) => hint.word.toLowerCase().includes(low)).sort((a, b) => order(a) - order(b));
  }
  const required = new Set(here?.required);
  return Object.entries(here?.properties ?? {})
    .filter(([word]) => word.toLowerCase().includes(low))
    .map(([word, schema]): Hint => {
      const full = resolved(schemas, schema);
      const type = full?.type ?? (full?.properties ? 'object' : 'any');
      const insert = { object: `${word}:\n  `, array: `${word}:\n- ` }[type] ?? `${word}: `;
      return { word, insert, type: required.has(word) ? `${type}, required` : type, description: full?.description ?? '' };
    })
    .sort((a, b) => order(a) - order(b) || Number(required.has(b.word)) - Number(required.has(a.word)) || (a.word < b.word ? -1 : 1));
}
