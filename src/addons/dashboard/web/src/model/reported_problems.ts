/** The failures that hosts and the federation report themselves, such as those of log sinks and backups. */

import { memberOf } from './federation';
import type { Masters } from './masters';
import { list, text, type Thing } from './object';
import type { Problem } from './problems';

const SINK_WARNINGS = 'raftsman.io/log-sink-warnings';
const MAX_NAMED_HOSTS = 3;

/** A sink that is down fails on every host, and is one problem. */
export function hostProblems(masters: Masters | null, nodes: Thing[]): Problem[] {
  const reports = [
    ...(masters?.members ?? []).map((master) => ({ host: master.name, warnings: master.warnings ?? [] })),
    ...nodes.map((node) => ({ host: node.metadata.name, warnings: text(node, 'metadata', 'annotations', SINK_WARNINGS).split('\n') })),
  ];

  const bySubject = new Map<string, { hosts: Set<string>; why: string }>();
  for (const { host, warnings } of reports) {
    for (const warning of warnings.filter(Boolean)) {
      const [subject = '', ...cause] = warning.split(': ');
      const group = bySubject.get(subject) ?? { hosts: new Set<string>(), why: cause.join(': ') };
      group.hosts.add(host);
      bySubject.set(subject, group);
    }
  }

  return [...bySubject].map(([subject, { hosts, why }]) => {
    const where = hosts.size > MAX_NAMED_HOSTS ? `${hosts.size} hosts` : [...hosts].join(', ');
    return { key: `warning ${subject}`, grave: true, what: `On ${where}: ${subject}`, why };
  });
}

export function memberProblems(profiles: Thing[]): Problem[] {
  return profiles.filter(memberOf).flatMap((profile): Problem[] => {
    const failed = list(profile, 'status', 'conditions').find((condition) => text(condition, 'status') === 'False');
    if (!failed) return [];

    const { name } = profile.metadata;
    return [{ key: `member ${name}`, grave: true, what: `Federation member ${name} is unhealthy`, why: text(failed, 'message'), route: { page: 'federation' } }];
  });
}
