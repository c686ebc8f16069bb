/** Tests the warnings about `muster.dev/` keys that have no effect. */
import { globSync, readFileSync } from 'node:fs'
import { join } from 'node:path'
import { expect, it } from 'vitest'
import { readManifest } from '../../src/config/manifest/read-manifest.ts'
import { findIneffectiveKeys } from '../../src/core/kubernetes/known-keys.ts'
import { parseBackupPolicy } from '../../src/features/volumes/core/policy.ts'

const ROOT = join(import.meta.dirname, '../..')

function warningsOf(text: string): string[] {
  const reading = readManifest(Buffer.from(text), 'app.yaml')
  if (reading.kind !== 'manifest') expect.fail('the manifest was refused')
  return reading.warnings
    .map(({ message, hint }) => `${message}; ${hint}`)
    .filter((line) => /muster\.dev/i.test(line))
}

const annotated = (key: string): string => `metadata: {name: till, annotations: {muster.dev/${key}: 'true'}}`
const object = (kind: string, fields: string): string => `{apiVersion: v1, kind: ${kind}, ${fields}}`
const withSpec = (kind: string, spec: string): string =>
  object(kind, `metadata: {name: till}, spec: {${spec}}`)

it.for([
  [object('Deployment', annotated('failover')), /on Deployment till, .* of a PersistentVolumeClaim$/],
  [object('PersistentVolume', annotated('backup')), /on PersistentVolume till, /],
  [object('Deployment', annotated('end-when-lost')), /only as an annotation of a Pod or pod template$/],
  [
    object('PersistentVolumeClaim', annotated('fail-over')),
    /does not know that key; .*muster.dev\/failover$/,
  ],
  [object('PersistentVolumeClaim', annotated('constructor')), /does not know that key/],
  [
    object('PersistentVolumeClaim', "metadata: {name: till, labels: {muster.dev/failover: 'true'}}"),
    /the label /,
  ],
  [withSpec('Deployment', `template: {${annotated('failover')}}`), /on the pod template of Deployment till/],
  [
    withSpec('Deployment', `template: {${annotated('reloads-files')}}`),
    /on the pod template of Deployment till/,
  ],
  [
    withSpec('CronJob', `jobTemplate: {spec: {template: {${annotated('backup')}}}}`),
    /pod template of CronJob/,
  ],
  [withSpec('StatefulSet', `volumeClaimTemplates: [{${annotated('backup-comand')}}]`), /a claim template of/],
] as const)('warns about %s', ([text, warning]) => {
  expect(warningsOf(text)).toEqual([expect.stringMatching(warning)])
})

it.for([
  object('PersistentVolumeClaim', annotated('failover')),
  object('PersistentVolumeClaim', annotated('rebound')),
  object('Deployment', annotated('reloads-files')),
  object('Pod', annotated('reloads-files')),
  withSpec(
    'StatefulSet',
    `template: {${annotated('end-when-lost')}}, volumeClaimTemplates: [{${annotated('backup')}}]`,
  ),
  withSpec('Pod', `volumes: [{ephemeral: {volumeClaimTemplate: {${annotated('backup')}}}}]`),
])('accepts %s', (text) => {
  expect(warningsOf(text)).toEqual([])
})

it('a live claim’s misspelled annotation or misplaced label is an error, which does not stop its backups', () => {
  expect([
    parseBackupPolicy({ 'muster.dev/fail-over': 'true' }),
    parseBackupPolicy({}, { 'muster.dev/failover': 'true' }),
  ]).toMatchObject([
    {
      method: { kind: 'paused' },
      annotationError: expect.stringContaining('muster.dev/fail-over has no effect'),
    },
    { method: { kind: 'paused' }, annotationError: expect.stringContaining('the label muster.dev/failover') },
  ])
})

it('a live claim may have inherited the annotation of its pod, as in config/examples/postgres.yaml', () => {
  expect(parseBackupPolicy({ 'muster.dev/end-when-lost': 'true' }).annotationError).toBeNull()
})

it('the table of keys has every key that the source names', () => {
  const annotations = globSync('src/**/*.ts', { cwd: ROOT }).flatMap(
    (file) => readFileSync(join(ROOT, file), 'utf8').match(/(?<=')muster\.dev\/[a-z-]+(?=')/g) ?? [],
  )
  const ineffective = findIneffectiveKeys('ConfigMap', { labels: [], annotations })
  expect(annotations).toContain('muster.dev/failover')
  expect(ineffective.filter(({ reason }) => reason.includes('does not know'))).toEqual([])
})
