/** Writes the files that the operators apply, and reads back what a cluster has stored. */
import { createHash } from 'node:crypto'
import { mkdirSync, writeFileSync } from 'node:fs'
import { dirname, join } from 'node:path'
import { MAX_FORMAT_LEVEL } from '../../../src/core/base/levels.ts'
import { settingsSchema } from '../../../src/host/api/answer-schemas.ts'
import { getText } from '../../machines/api.ts'
import type { LabHost } from '../../machines/host.ts'
import { EMPTIED } from './oracle.ts'
import { APPS, type ClusterName, GUEST_KEYS, VERSIONS } from './rounds.ts'

const manifest = (name: string, version: string): string =>
  `apiVersion: v1\nkind: ConfigMap\nmetadata: {name: ${name}}\ndata: {version: "${version}"}\n`

const FILES: Readonly<Record<string, string>> = {
  ...Object.fromEntries(
    APPS.flatMap((app) => VERSIONS.map((version) => [`${version}/${app}.yaml`, manifest(app, version)])),
  ),
  // Two different apps with the same derived name.
  'wiki/live.yaml': manifest('wiki', '1'),
  'blog/live.yaml': manifest('blog', '1'),
  'thirty-nodes.yaml': 'muster: {max_nodes: 30}\n',
  'foreign-keys.yaml': `muster: {operators: [${GUEST_KEYS[0]}]}\n`,
}

/** A manifest's folder names its version. */
const VERSION_BY_CHECKSUM = new Map(
  Object.entries(FILES).map(([path, text]) => [
    createHash('sha256').update(text).digest('hex'),
    dirname(path),
  ]),
)

export function writeFiles(directory: string): void {
  for (const [path, text] of Object.entries(FILES)) {
    mkdirSync(dirname(join(directory, path)), { recursive: true })
    writeFileSync(join(directory, path), text)
  }
}

export async function storedObjects(cluster: ClusterName, leader: LabHost): Promise<[string, string][]> {
  const answer = JSON.parse(await getText(leader.access.socket(), `/v1/settings?level=${MAX_FORMAT_LEVEL}`))
  const { operators, readers = [], k3s, ...others } = settingsSchema.parse(answer).settings
  const { manifests = [], ...kubernetes } = k3s ?? {}
  const entry = (object: string, value: string): [string, string] => [`${cluster} ${object}`, value]
  return [
    ...Object.entries({ ...others, kubernetes }).map(([name, value]) => entry(name, JSON.stringify(value))),
    ...readers.map((key) => entry(`key ${key}`, 'reader')),
    ...operators.map((key) => entry(`key ${key}`, 'operator')),
    ...manifests.map(({ name, sha256 }) => entry(`app ${name}`, VERSION_BY_CHECKSUM.get(sha256) ?? EMPTIED)),
  ]
}
