/** Something new, from YAML. */

import { useState } from 'preact/hooks';
import { kinds } from '../api/kinds';
import { request, YAML } from '../api/request';
import { idOf, kindOf, pathOf } from '../model/kind';
import { fieldOf, forPeople } from '../model/yaml';
import { Draft } from '../parts/draft';
import { go, scope } from '../state';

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

export function NewPage() {
  const [text, setText] = useState(EXAMPLE);
  const place = (yaml: string) => {
    const [version, name] = [fieldOf(yaml, 'apiVersion'), fieldOf(yaml, 'kind')];
    const kind = kindOf(kinds.value, version, name);
    if (!kind) throw new Error(`No matches for kind ${name || '(kind not set)'} in version ${version || '(apiVersion not set)'}.`);
    const namespace = kind.namespaced ? fieldOf(yaml, 'metadata', 'namespace') || scope.value || 'default' : '';
    return { kind, namespace };
  };
  const send = async (yaml: string, dry: boolean) => {
    if (/^---\s*$/m.test(yaml.trim().replace(/^---/, ''))) throw new Error('Only one resource can be created at a time. Use `kubectl apply -f` for multiple resources.');
    const { kind, namespace } = place(yaml);
    const query = new URLSearchParams({ fieldManager: 'raftsman-dashboard', fieldValidation: 'Strict', ...(dry && { dryRun: 'All' }) });
    const answer = await request(`${pathOf(kind, namespace)}?${query}`, { method: 'POST', type: YAML, accept: YAML, body: yaml });
    return forPeople(await answer.text());
  };
  const done = (yaml: string) => {
    const { kind } = place(yaml);
    go({ page: idOf(kind), namespace: fieldOf(yaml, 'metadata', 'namespace'), name: fieldOf(yaml, 'metadata', 'name') });
  };
  return (
    <div>
      <div class="title"><h1>Create resource</h1></div>
      <Draft label="YAML of the new resource" value={text} change={setText} before="" send={send} done={done} save="Create" />
    </div>
  );
}
