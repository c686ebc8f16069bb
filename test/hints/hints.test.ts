/**
 * Every problem code needs a scenario that follows its hint, here or in another test, or a stated reason why it has
 * none.
 */
import { mkdtempSync, readFileSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { afterEach, beforeEach, describe, expect, it } from 'vitest'
import type { ProblemRow } from '../../src/core/base/problem.ts'
import { PROBLEMS } from '../../src/core/base/problem-table.ts'
import { CONFIG_SCENARIOS } from './config-scenarios.ts'
import { type HintMachine, MACHINE_SCENARIOS, machineAt } from './scenarios.ts'

const ROOT = join(import.meta.dirname, '../..')

const SCENARIOS = { ...MACHINE_SCENARIOS, ...CONFIG_SCENARIOS }

/** The cause that a scenario sets up, for the test titles of codes that do not explain themselves. */
const CAUSES: Readonly<Record<string, string>> = {
  'KIND.no-program': 'an HTML page in place of the k3s binary',
  'KIND.reserved-argument': 'a k3s drop-in file sets an option that muster manages',
  'KIND.range-overlap': 'the pod CIDR overlaps the LAN',
  'datastore.foreign-data': 'data from an earlier k3s installation',
  'clock.past': 'the clock shows 1970',
  'clock.unset': 'the clock is not synchronised',
  'listen.failed': 'a listen address that the machine does not have',
  'listen.ingress': 'muster listens on the ingress port 443',
  'config.backup-keys': 'incomplete S3 credentials',
  'config.cut-token': 'a truncated token',
  'config.ignored': 'a Kairos setting that has no effect',
  'config.manifest': 'a manifest with a duplicate key',
  'config.minimum-nodes': 'the expected number of machines is not set',
  'config.no-program': 'the os.exec program is not executable',
  'config.one-lan': 'the Kairos setting `disable_dht: false`',
  'config.proxy': 'an unsupported SOCKS proxy',
  'config.public-range': 'a public IP range as the mesh CIDR',
  'config.role': 'the Kairos setting `role: master`',
  'config.secret-in-plan': 'a secret in the k3s arguments',
  'config.servers': 'more servers than expected machines',
  'config.template': 'an unexpanded template placeholder',
  'config.vpn': 'the Kairos setting `vpn.use: false`',
}

/** Problem codes, keyed by the test file that covers them. */
const TESTED_ELSEWHERE: Readonly<Record<string, readonly ProblemRow[]>> = {
  'test/core/shared-address/lease.test.ts': ['address.dhcp'],
  'test/config/missing-files.test.ts': ['config.file-unusable'],
  'test/k3s/real-causes.test.ts': [
    'disk.filling',
    'network.duplicate-address',
    'network.policy-route',
    'node.no-daemon.NAME',
  ],
  'test/host/observe/preflight/storage.test.ts': ['disk.noexec'],
  'test/host/observe/preflight/volatile-data.test.ts': ['disk.ephemeral'],
  'test/core/in-recovery.test.ts': ['boot.passive', 'boot.recovery', 'node.recovery.NAME'],
  'test/core/gossip/release-compatibility.test.ts': ['release.too-old'],
  'test/core/generations/enter-generation.test.ts': ['era.conflict', 'era.leaving'],
  'test/core/membership/membership-problems.test.ts': ['servers.one', 'servers.two'],
  'test/core/membership/small-servers.extended.test.ts': ['servers.small'],
  'test/core/datastore/member-versions.extended.test.ts': ['distribution.mixed-versions'],
  'test/core/membership/name-successor.test.ts': ['name.not-freed.NAME'],
  'test/core/rollouts/stall.extended.test.ts': ['errand.stalled', 'os.stalled', 'rollout.stalled'],
  'test/core/rollouts/command-rollout.test.ts': ['act.no-reboot'],
  'test/boot/encrypted-tang.test.ts': ['disk.unprotected.NAME'],
  'test/boot/encrypted-upgrades.test.ts': ['disk.locked-out.NAME'],
  'test/core/status/problems.test.ts': ['founding.machines-missing'],
  'test/core/status/hints.test.ts': [
    'datastore.orphan',
    'founding.datastore-found',
    'founding.expect-differs',
    'leader.none',
    'node.pending',
    'secrets.exposed',
    'server.no-spare',
    'state.other-machine',
  ],
  'test/features/volumes/decisions.test.ts': [
    'volume.late.NAME',
    'volume.not-off-site.NAME',
    'volume.same-machine.NAME',
    'volume.stalled.NAME',
    'volume.unfit.NAME',
    'volume.unscheduled',
  ],
  'test/features/longhorn/longhorn.extended.test.ts': ['volume.longhorn-unsynced'],
  'test/e2e/volume-completeness.test.ts': ['volume.sparse.NAME'],
  'test/features/volumes/paired-machine.test.ts': ['volume.fenced.NAME'],
  'test/features/volumes/pairing-actions.test.ts': ['volume.no-failover.NAME', 'volume.stranded.NAME'],
  'test/features/volumes/rewound-datastore.extended.test.ts': ['volume.not-placed.NAME'],
  'test/e2e/volume-disk-usage.test.ts': ['volume.fills-disk.NAME'],
  'test/features/volumes/machine-faults.machine.test.ts': ['volume.old-mount'],
  'test/e2e/volume-commands.test.ts': ['volume.set-aside.NAME'],
  'test/pods/deleted-node.test.ts': ['KIND.webhook'],
  'test/k3s/first-boot.test.ts': [
    'config.unmatched-rule',
    'name.placeholder',
    'range.mesh',
    'range.pod',
    'range.service',
  ],
  'test/host/observe/preflight/environment.test.ts': ['programs.busybox', 'selinux.unconfined'],
  'test/pods/app-undo.test.ts': ['app.history-trimmed'],
  'test/k3s/claim-deletion.test.ts': ['volume.not-deleted.NAME'],
  'test/pods/deleted-claim.test.ts': ['volume.last-not-copied.NAME'],
  'test/pods/app-health.test.ts': ['app.cronjob-failing.NAME', 'app.job-failed.NAME'],
  'test/features/apps/unready-apps.test.ts': ['app.not-ready.NAME'],
  'test/pods/app-images.test.ts': ['app.no-image.NAME'],
  'test/k3s/volumes.test.ts': [
    'volume.annotation.NAME',
    'volume.damaged.NAME',
    'volume.failed.NAME',
    'volume.not-copied.NAME',
    'volume.not-restored.NAME',
    'volume.shrunk.NAME',
  ],
  'test/features/backups/backups.extended.test.ts': ['backup.not-copied.NAME'],
  'test/host/distribution/etcd/contract.ts': [
    'datastore.address-missing',
    'datastore.keeps-failing',
    'datastore.member-removed',
    'datastore.no-quorum',
    'datastore.no-space',
    'datastore.port-taken',
    'datastore.stale-member',
  ],
  'test/host/net/mesh/mesh.machine.slow.test.ts': [
    'mesh.no-ip',
    'mesh.no-wg',
    'mesh.no-wireguard',
    'mesh.range-overlap',
  ],
  'test/e2e/two-networks.slow.test.ts': ['mesh.lesser-path'],
  'test/features/dashboard/server.test.ts': ['page.address'],
  'test/host/observe/preflight/neighbours.test.ts': ['clock.differs.NAME'],
  'test/host/observe/preflight/preflight.test.ts': ['mesh.range-taken'],
  'test/host/api/remote/https-server.test.ts': ['remote.address'],
  'test/features/remote-relay/remote-relay.extended.test.ts': ['remote.rendezvous'],
  'test/tools/rendezvous-server/relay-group-server.extended.test.ts': ['rendezvous.full'],
  'test/features/shutdown/shutdown.test.ts': ['shutdown.failed', 'shutdown.returning'],
  'test/k3s/app-checks.ts': ['app.refused.NAME'],
  'test/k3s/changes.test.ts': ['KIND.not-fetched', 'KIND.unknown-flag'],
  'test/e2e/address.slow.test.ts': [
    'address.contested',
    'address.no-network',
    'address.own',
    'address.taken',
  ],
  'test/cloud/firewalls.test.ts': ['firewall.blocks', 'firewall.unknown'],
  'test/e2e/cloned-disks.slow.test.ts': ['node.cloned', 'node.cloned.NAME'],
  'test/sim/ageing.slow.test.ts': ['cluster.limit.NAME'],
  'test/e2e/starting-over.slow.test.ts': ['token.other-cluster', 'cluster.servers-wiped'],
  'test/e2e/late-disk.slow.test.ts': ['state.not-mounted'],
  'test/e2e/damaged-etcd-log.slow.test.ts': ['datastore.damaged'],
  'test/e2e/faults.slow.test.ts': ['mesh.port-taken', 'store.failed'],
  'test/e2e/firewall.slow.test.ts': [
    'firewall.mesh',
    'firewall.mesh-here',
    'firewall.udp',
    'firewall.udp-here',
  ],
  'test/core/rollouts/apps-wait.extended.test.ts': ['rollout.apps', 'rollout.stopped-waiting'],
  'test/core/rollouts/absent-agent-limits.extended.test.ts': ['os.images-differ'],
  'test/pods/bad-images.test.ts': ['ingress.unreachable'],
  'test/e2e/offline.slow.test.ts': ['datastore.not-fetched'],
  'test/e2e/rollout.slow.test.ts': ['os.fell-back', 'os.halted'],
}

/** Problem codes, keyed by the reason why no test follows their hint. */
const NOT_RUN: Readonly<Record<string, readonly ProblemRow[]>> = {
  'it is informational or resolves itself': [
    'shutdown.under-way',
    'KIND.file-aside',
    'KIND.interface-missing',
    'KIND.learner-waits',
    'KIND.no-agent-secret',
    'KIND.no-authority',
    'KIND.no-server',
    'KIND.not-invited',
    'KIND.server-unreachable',
    'KIND.token-not-rotated',
    'config.differs',
    'config.network-name',
    'datastore.change-refused',
    'datastore.cluster-id-kept',
    'datastore.etcd-slow',
    'datastore.moved-aside',
    'datastore.no-member-reachable',
    'datastore.not-answering',
    'founding.far',
    'k3s.on-its-way',
    'members.pods-range',
    'os.datastore-returns',
    'rendezvous.alone',
    'server.waited-for',
    'servers.far',
    'spares.far',
  ],
  'it refuses a command, and says where or when to run it': [
    'KIND.no-address',
    'KIND.not-a-server',
    'KIND.not-serving-yet',
    'KIND.snapshot-failed',
    'KIND.snapshot-missing',
    'datastore.no-kubernetes',
    'datastore.no-tool',
    'datastore.not-saved',
    'datastore.nothing-to-save',
    'datastore.restore-failed',
    'k3s.former-token',
  ],
  'it needs a running k3s or k0s, whose errors are parsed in test/host/distribution, and provoked in test/k3s and test/k0s':
    [
      'KIND.bad-argument',
      'KIND.ca-mismatch',
      'KIND.certificates',
      'KIND.clock',
      'KIND.node-deleted',
      'KIND.duplicate-name',
      'KIND.former-address',
      'KIND.keeps-failing',
      'KIND.never-began',
      'KIND.newer-files',
      'KIND.no-artefact',
      'KIND.no-endpoint',
      'KIND.node-password',
      'KIND.not-ready',
      'KIND.other-settings',
      'config.proxy-pending',
      'KIND.port-taken',
      'KIND.reset-failed',
      'KIND.service-manager',
      'KIND.token-mismatch',
      'KIND.token-refused',
      'datastore-lost',
      'distribution.no-server',
      'distribution.not-ready.NAME',
      'distribution.version.NAME',
      'failover.not-told',
      'k0s.no-balancer',
      'k0s.old-network',
      'KIND.old-release',
      'k3s.pods-cut-off',
      'rollout.few-servers',
      'rollout.halted',
    ],
  'it needs a kernel, a clock, a disk or a device that a test cannot change': [
    'KIND.clock-past',
    'address.not-set',
    'disk.keys-failed',
    'disk.not-encrypted',
    'disk.not-grown',
    'disk.recovery-fails.NAME',
    'disk.small',
    'k3s.no-vxlan',
    'kernel.modules-missing',
    'kernel.no-legacy-iptables',
    'mesh.failed',
    'mesh.name-taken',
    'mesh.no-tun',
    'mesh.not-permitted',
    'mesh.userspace-failed',
    'names.unwritten',
    'state.ephemeral',
    'state.no-fingerprint',
    'watchdog.none',
    'watchdog.off',
  ],
  'it needs other machines or networks, so the tests of its component provoke it': [
    'disk.keeper-fails.NAME',
    'CODE.NAME',
    'act.ghost',
    'act.long',
    'backup.before-change',
    'backup.drill',
    'backup.earlier-cluster',
    'backup.token-rotated',
    'backup.too-old',
    'backup.unscheduled',
    'config.fault',
    'config.unread',
    'content.checksum',
    'content.file',
    'content.no-space',
    'content.nobody-has',
    'content.origin',
    'era.full',
    'era.proposed',
    'errand.halted',
    'errand.paused',
    'events.untold',
    'founding.exhausted',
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
    'node.silent.NAME',
    'node.stopped.NAME',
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
  'only a change to muster fixes it': ['bug.PART'],
  'an operator must first find out which machine is right, so no single command fixes it': [
    'datastore.backup-missing',
    'datastore.failed',
    'datastore.no-data',
    'datastore.wrong-cluster',
    'node.removed',
    'node.revoked',
    'plan.conflict',
    'reset.failed',
    'state.damaged',
    'state.restored',
  ],
}

/** Removes the upper-case placeholders, which only a running cluster can fill in. */
const fixedPartOf = (row: string): string => row.replace(/^(KIND|CODE)\.|\.(NAME|PART)$/g, '')

describe('test coverage of problem hints', () => {
  const listed: readonly string[] = [
    ...Object.keys(SCENARIOS),
    ...Object.values(TESTED_ELSEWHERE).flat(),
    ...Object.values(NOT_RUN).flat(),
  ]

  it('every problem code has a test of its hint, or a recorded reason why the hint is not tested', () => {
    expect(
      Object.keys(PROBLEMS).filter((row) => !listed.includes(row)),
      'follow its hint in scenarios.ts or config-scenarios.ts, or list it in TESTED_ELSEWHERE or NOT_RUN of this file',
    ).toEqual([])
  })

  it('no problem code appears twice in the coverage lists of hints.test.ts', () => {
    expect(listed.filter((row, i) => listed.indexOf(row) !== i)).toEqual([])
  })

  it.each(Object.entries(TESTED_ELSEWHERE))(
    'the file %s mentions every problem code that the TESTED_ELSEWHERE table says it tests',
    (file, rows) => {
      const text = readFileSync(join(ROOT, file), 'utf8')
      expect(rows.filter((row) => !text.includes(fixedPartOf(row)))).toEqual([])
    },
  )
})

describe('following the hint in `muster status`', () => {
  let machine: HintMachine
  let deferred: (() => void)[]
  beforeEach(async () => {
    deferred = []
    machine = await machineAt(mkdtempSync(join(tmpdir(), 'muster-hints-')), deferred)
  })
  afterEach(() => {
    for (const undo of deferred) undo()
    if (machine !== undefined) rmSync(machine.root, { recursive: true })
  })

  /** These scenarios need a program or a network that a minimal system lacks. */
  const tags: Record<string, string[]> = {
    'datastore.foreign-data': ['systemd'],
    'listen.port-taken': ['iproute2'],
    'KIND.range-overlap': ['network'],
  }

  for (const [row, scenario] of Object.entries(SCENARIOS)) {
    const cause = row in CAUSES ? ` (${CAUSES[row]})` : ''
    it(`clears the problem ${row.replace('KIND', 'k3s')}${cause}`, { tags: tags[row] ?? [] }, async () => {
      const { problems, follow } = await scenario(machine)
      const problem = (await problems()).find(({ code }) => code === row.replace('KIND', 'k3s'))
      expect(problem?.hint, 'it does not appear').toBeTruthy()
      await follow(problem?.hint ?? '')
      expect(await problems()).toEqual([])
    })
  }
})
