/** Whoever adds a problem plays it below or in another test, or writes down why nobody can. */
import { existsSync, mkdtempSync, readFileSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { afterEach, beforeEach, describe, expect, it } from 'vitest'
import { readSources } from '../house/source.ts'
import { problemCodes } from './codes.ts'
import { type HintMachine, machineAt, PLAYS } from './plays.ts'

const ROOT = join(import.meta.dirname, '../..')

/** By the test. `*` stands for what only a running cluster knows. */
const PLAYED_ELSEWHERE: Readonly<Record<string, readonly string[]>> = {
  'test/core/shared-address/lease.test.ts': ['address.dhcp'],
  'test/core/datastore/manifest-lease.test.ts': ['release.needs-manifests'],
  'test/core/eras/enter-era.test.ts': ['era.conflict', 'era.leaving'],
  'test/core/membership/membership-problems.test.ts': ['servers.one', 'servers.two'],
  'test/core/rollouts/errand-rollout.test.ts': ['act.no-reboot'],
  'test/core/status/hints.test.ts': [
    'datastore.orphan',
    'founding.datastore-found',
    'founding.expect-differs',
    'founding.machines-missing',
    'leader.none',
    'node.pending',
    'secrets.exposed',
    'server.no-spare',
    'state.other-machine',
  ],
  'test/host/distribution/backups/backups.test.ts': ['backup.not-copied.*'],
  'test/host/distribution/etcd/contract.ts': [
    'datastore.address-missing',
    'datastore.keeps-failing',
    'datastore.member-removed',
    'datastore.no-quorum',
    'datastore.no-space',
    'datastore.port-taken',
    'datastore.stale-member',
  ],
  'test/host/net/mesh/mesh.slow.test.ts': [
    'mesh.no-ip',
    'mesh.no-wg',
    'mesh.no-wireguard',
    'mesh.range-overlap',
  ],
  'test/host/api/page/page-server.test.ts': ['page.address'],
  'test/host/observe/preflight/neighbours.test.ts': ['clock.differs.*'],
  'test/host/observe/preflight/preflight.test.ts': ['mesh.range-taken'],
  'test/host/api/remote/https-server.test.ts': ['remote.address'],
  'test/k3s/app-checks.ts': ['app.refused.*'],
  'test/k3s/changes.test.ts': ['*.not-fetched', '*.unknown-flag'],
  'test/lab/address.slow.test.ts': [
    'address.contested',
    'address.no-network',
    'address.own',
    'address.taken',
  ],
  'test/lab/copies.slow.test.ts': ['node.cloned', 'node.cloned.*'],
  'test/lab/damaged.slow.test.ts': ['datastore.damaged'],
  'test/lab/faults.slow.test.ts': ['mesh.port-taken', 'store.failed'],
  'test/lab/firewall.slow.test.ts': ['firewall.*', 'firewall.*-here'],
  'test/lab/offline.slow.test.ts': ['datastore.not-fetched'],
  'test/lab/rollout.slow.test.ts': ['os.fell-back', 'os.halted'],
  'test/releases/first.test.ts': ['release.too-old'],
}

/** By the reason why no test plays them. */
const NOT_PLAYED: Readonly<Record<string, readonly string[]>> = {
  'it ends by itself, or tells what is so, and nothing need be done': [
    '*.file-aside',
    '*.interface-missing',
    '*.learner-waits',
    '*.no-agent-secret',
    '*.no-authority',
    '*.no-server',
    '*.not-invited',
    '*.server-unreachable',
    '*.token-not-rotated',
    'config.differs',
    'datastore.change-refused',
    'datastore.etcd-slow',
    'datastore.moved-aside',
    'datastore.no-member-reachable',
    'datastore.not-answering',
    'founding.far',
    'members.pods-range',
    'rendezvous.alone',
    'server.waited-for',
    'servers.far',
    'spares.far',
  ],
  'it answers a command, and says where or when to give that instead': [
    '*.no-address',
    '*.not-a-server',
    '*.not-serving-yet',
    '*.snapshot-failed',
    '*.snapshot-missing',
    'datastore.no-kubernetes',
    'datastore.no-tool',
    'datastore.not-saved',
    'datastore.nothing-to-save',
    'datastore.restore-failed',
    'k3s.former-token',
  ],
  'it takes a k3s or k0s that runs: their own words are read in test/host/distribution, and provoked in test/k3s and test/k0s':
    [
      '*.bad-argument',
      '*.ca-mismatch',
      '*.certificates',
      '*.clock',
      '*.duplicate-name',
      '*.former-address',
      '*.keeps-failing',
      '*.never-began',
      '*.newer-files',
      '*.no-artefact',
      '*.no-endpoint',
      '*.node-password',
      '*.not-ready',
      '*.other-settings',
      '*.port-taken',
      '*.reset-failed',
      '*.service-manager',
      '*.token-mismatch',
      '*.token-refused',
      'datastore-lost',
      'distribution.no-server',
      'distribution.not-ready.*',
      'distribution.version.*',
      'k0s.no-balancer',
      'k0s.old-network',
      'k0s.old-release',
      'k3s.old-release',
      'k3s.pods-cut-off',
      'rollout.few-servers',
      'rollout.halted',
    ],
  'it takes a kernel, a clock, a disk or a device that a test cannot change': [
    '*.clock-past',
    'address.not-set',
    'disk.small',
    'k3s.no-vxlan',
    'mesh.failed',
    'mesh.name-taken',
    'mesh.no-tun',
    'mesh.not-permitted',
    'mesh.userspace-failed',
    'names.unwritten',
    'state.ephemeral',
    'state.no-fingerprint',
  ],
  'it takes other machines or networks than a test has: the tests of its part provoke it': [
    '*.*',
    'act.ghost',
    'act.long',
    'backup.too-old',
    'backup.unscheduled',
    'config.fault',
    'config.unread',
    'content.checksum',
    'content.file',
    'content.no-space',
    'content.nobody-has',
    'content.origin',
    'content.signature',
    'era.full',
    'era.proposed',
    'errand.halted',
    'errand.paused',
    'events.untold',
    'founding.held',
    'founding.unanswered',
    'genesis.conflict',
    'genesis.not-given',
    'genesis.pinned-missing',
    'mesh.unreachable',
    'network.loopback-only',
    'network.no-address',
    'network.no-interface',
    'network.no-mdns-socket',
    'network.peer-refused',
    'network.peer-unreachable',
    'network.relay-port-taken',
    'node.silent.*',
    'node.stopped.*',
    'os.kept-on-trial',
    'os.not-staged',
    'os.others-reboot',
    'os.paused',
    'os.stray-trial',
    'os.unhealthy',
    'peer.unanswered',
    'release.too-new',
    'rendezvous.shut',
    'rendezvous.unkept',
    'rendezvous.unmet',
    'rendezvous.unreached',
    'rollout.paused',
    'server.not-replaced',
    'token.former',
    'token.former-there',
    'token.refused',
  ],
  'a person has to find out first which machine is right: its hint says how, and no command is right for all':
    [
      'datastore.backup-missing',
      'datastore.failed',
      'datastore.no-data',
      'datastore.wrong-cluster',
      'node.removed',
      'node.revoked',
      'plan.conflict',
      'state.damaged',
      'state.restored',
    ],
}

const isMentioned = (file: string, code: string): boolean => {
  const words = code.split(/\.?\*/).filter((word) => word !== '')
  const text = readFileSync(join(ROOT, file), 'utf8')
  return words.length > 0 && words.every((word) => text.includes(word))
}

describe('a problem', () => {
  it('has a cure that a test plays, or a reason why nobody can', () => {
    const codes = problemCodes(readSources(ROOT, ['src/core', 'src/host', 'src/cli']))
    const elsewhere = Object.values(PLAYED_ELSEWHERE).flat()
    const known = [...Object.keys(PLAYS), ...elsewhere, ...Object.values(NOT_PLAYED).flat()]
    expect(codes.filter((code) => !known.includes(code))).toEqual([])
    expect(known.filter((code, i) => !codes.includes(code) || known.indexOf(code) !== i)).toEqual([])
  })

  it.each(Object.entries(PLAYED_ELSEWHERE))('is played by %s, as is said here', (file, codes) => {
    expect(existsSync(join(ROOT, file))).toBe(true)
    expect(codes.filter((code) => !isMentioned(file, code))).toEqual([])
  })
})

describe('is gone once its hint was followed:', () => {
  let machine: HintMachine
  let deferred: (() => void)[]
  beforeEach(async () => {
    deferred = []
    machine = await machineAt(mkdtempSync(join(tmpdir(), 'muster-hints-')), deferred)
  })
  afterEach(() => {
    for (const undo of deferred) undo()
    rmSync(machine.root, { recursive: true })
  })

  it.each(Object.entries(PLAYS))('%s', async (code, play) => {
    const { look, follow } = await play(machine)
    const isIt = (problem: { readonly code: string }): boolean =>
      problem.code === code || (code.startsWith('*.') && problem.code.endsWith(code.slice(1)))
    const problem = (await look()).find(isIt)
    expect(problem?.hint, 'it does not appear').toBeTruthy()
    await follow(problem?.hint ?? '')
    expect(await look()).toEqual([])
  })
})
