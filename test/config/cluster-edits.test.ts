import { afterAll, expect, it } from 'vitest'
import { applyEdits, type SettingEdit } from '../../src/config/cluster/cluster-edits.ts'
import { ConfigError } from '../../src/config/config-error.ts'
import { musterKeys } from '../../src/config/merging/schema.ts'
import { makeFiles, read, TOKEN } from './config-files.ts'

const files = makeFiles()
afterAll(() => files.remove())

const clusterWith = (distribution: string) =>
  read([files.write('muster.yaml', `muster: {token: ${TOKEN}, distribution: {${distribution}}}`)]).settings
    .cluster
const set = (key: string, value: string): SettingEdit => ({ kind: 'set', key, value })

it.each(['distribution.kubevip.eip', 'distribution.env.GOGC', 'distribution.agent.args'])(
  '`config unset %s` changes nothing if the cluster does not have that setting',
  (key) => {
    const cluster = clusterWith('')
    expect(applyEdits(cluster, [{ kind: 'unset', key }])).toEqual(applyEdits(cluster, []))
  },
)

it.each([
  ['an existing variable', [set('distribution.env.A.B', 'c')], 'distribution.env.A'],
  [
    'a list from the same command',
    [set('distribution.env', '[a]'), set('distribution.env.B', 'c')],
    'distribution.env',
  ],
])('`config set` refuses a key below %s, and names that parent', (_, edits, parent) => {
  expect(() => applyEdits(clusterWith('env: {A: b}'), edits)).toThrow(`muster.${parent} is not a map`)
})

it('`config set` refuses a list item that starts with an unquoted asterisk, and names the item', () => {
  expect(() => applyEdits(clusterWith(''), [set('distribution.args', '[--tls-san, *.example]')])).toThrow(
    'YAML reads *.example as an alias',
  )
})

it.each(['k3s', 'etcd'])(
  'no edit of any setting causes an internal error in a cluster that runs %s',
  (kind) => {
    const cluster = clusterWith(`kind: ${kind}`)
    const edits = musterKeys().flatMap((key): SettingEdit[] => [
      { kind: 'unset', key },
      set(key, '{a: *b}'),
      { kind: 'add', key, value: 'a' },
      { kind: 'remove', key, value: '[{a: *b}]' },
    ])
    const crashes = edits.flatMap((edit) => {
      try {
        applyEdits(cluster, [edit])
        return []
      } catch (error) {
        return error instanceof ConfigError ? [] : [`${edit.kind} ${edit.key}: ${error}`]
      }
    })
    expect(crashes).toEqual([])
  },
)
