/** Something new, from YAML. */

import type { JSX } from 'preact';
import { useState } from 'preact/hooks';
import { useDraft } from '../api/drafts';
import { discover, kinds } from '../api/kinds';
import { create, type WriteMode } from '../api/objects';
import type { Line } from '../model/diff';
import { NEW_OBJECTS } from '../model/drafts';
import { idOf, kindOf } from '../model/kind';
import { joinManifests, type Manifest, parseManifests, typeAt } from '../model/manifests';
import { metadataField } from '../model/metadata';
import type { Route } from '../model/route';
import { withoutCounters } from '../model/update';
import { Difference, Draft, Fault, type Review } from '../parts/draft';
import { go, route, scope, to } from '../state';

const EXAMPLE = `apiVersion: apps/v1
kind: Deployment
metadata:
  name: web
spec:
  replicas: 2
  selector:
    matchLabels: {app: web}
  template:
    metadata:
      labels: {app: web}
    spec:
      containers:
      - name: web
        image: docker.io/library/nginx:1
`;

interface Outcome {
  manifest: Manifest;
  /** The object as the server returned it. Absent after an error. */
  yaml?: string;
  error?: unknown;
}

export function NewPage(): JSX.Element {
  const [edit, setEdit] = useDraft(NEW_OBJECTS);
  const [attempted, setAttempted] = useState<Outcome[]>([]);
  const text = edit?.text ?? EXAMPLE;
  const change = (changed: string): void => setEdit({ base: EXAMPLE, text: changed });
  const namespace = scope.value || 'default';

  const save = async (manifests: Manifest[]): Promise<void> => {
    const outcomes = await createAll(manifests, namespace, 'persist');
    const failed = outcomes.filter((outcome) => !outcome.yaml);
    if (failed.length === outcomes.length) throw failed[0]?.error;

    // Only what failed remains, so that the next attempt creates nothing twice.
    change(failed.length ? joinManifests(failed.map((outcome) => outcome.manifest)) : EXAMPLE);

    // A kind may be new. If discovery fails, the objects exist all the same, and only lack their links.
    await discover().catch(() => undefined);
    setAttempted(outcomes);

    const [only] = outcomes;
    const target = only && outcomes.length === 1 && routeOf(only);
    if (target && route.value.page === 'new') go(target);
  };

  const review = async (): Promise<Review> => {
    const manifests = parseManifests(text);
    if (!manifests.length) throw new Error('no objects to create');

    // A dry run stores nothing, so it rejects an object that needs an earlier one, such as its namespace.
    const outcomes = await createAll(manifests, namespace, 'dry-run');
    const firstAccepted = outcomes.findIndex((outcome) => outcome.yaml);
    const content = outcomes.map((outcome, index) => <DryRun key={index} outcome={outcome} mayDepend={firstAccepted >= 0 && firstAccepted < index} />);
    return { content, save: firstAccepted >= 0 ? () => save(manifests) : undefined };
  };

  return (
    <div class="create">
      <div class="title"><h1>Create resource<small>YAML or JSON; the default namespace is {namespace}</small></h1></div>
      <Draft
        key={namespace}
        label="YAML of the new resource"
        saveLabel="Create"
        value={text}
        change={change}
        discard={edit && (() => setEdit(undefined))}
        review={text.trim() && (edit || !attempted.length) ? review : undefined}
        context=""
        typeAt={(cursor) => typeAt(text, cursor)}
      >
        {attempted.length > 0 && <ul class="banner calm" role="status">{attempted.map((outcome, index) => <Attempt key={index} outcome={outcome} />)}</ul>}
      </Draft>
    </div>
  );
}

/** Creates the objects in order. Like kubectl, it continues after an error. */
async function createAll(manifests: Manifest[], namespace: string, mode: WriteMode): Promise<Outcome[]> {
  const outcomes: Outcome[] = [];
  for (const manifest of manifests) {
    try {
      outcomes.push({ manifest, yaml: await create(manifest, namespace, mode) });
    } catch (error) {
      outcomes.push({ manifest, error });
    }
  }
  return outcomes;
}

function titleOf({ manifest, yaml = '' }: Outcome): string {
  const namespace = metadataField(yaml, 'namespace');
  return [manifest.kind || 'Object', metadataField(yaml, 'name') || manifest.name, namespace && `in ${namespace}`].filter(Boolean).join(' ');
}

function routeOf({ manifest, yaml = '' }: Outcome): Partial<Route> | undefined {
  const kind = kindOf(kinds.value, manifest.apiVersion, manifest.kind);
  return kind && { page: idOf(kind), namespace: metadataField(yaml, 'namespace'), name: metadataField(yaml, 'name') };
}

function DryRun({ outcome, mayDepend }: { outcome: Outcome; mayDepend: boolean }): JSX.Element {
  if (outcome.yaml) {
    const lines = withoutCounters(outcome.yaml).trimEnd().split('\n').map((text): Line => ({ sign: '+', text }));
    return <Difference title={`Dry run succeeded: ${titleOf(outcome)}`} lines={lines} />;
  }

  return (
    <div>
      <Fault title={`Validation failed: ${titleOf(outcome)}`} error={outcome.error} />
      {mayDepend && <p class="quiet">If it only needs an object above, Create will succeed.</p>}
    </div>
  );
}

function Attempt({ outcome }: { outcome: Outcome }): JSX.Element {
  if (!outcome.yaml) return <li><Fault title={`Not created: ${titleOf(outcome)}`} error={outcome.error} /></li>;

  const target = routeOf(outcome);
  return <li>Created {target ? <a href={to(target)}>{titleOf(outcome)}</a> : titleOf(outcome)}</li>;
}
