/** The scenarios that the golden transcripts record. */
import { machines, type Scenario } from '../../sim/engine/scenario.ts'
import { DEFAULT_ROLLOUT_POLICY } from '../../src/core/plan/os.ts'

export interface TranscriptScenario {
  readonly name: string
  readonly description: string
  /** Names a scenario that starts the same way. The transcript omits the shared first lines, ignoring hashes. */
  readonly startsLike?: string
  readonly scenario: Scenario
}

export const scenarios: readonly TranscriptScenario[] = [
  {
    name: 'three-nodes-form',
    description: 'Three machines start together and form one cluster with a datastore of three members.',
    scenario: { expect: 3, machines: machines(3) },
  },
  {
    name: 'the-candidate-dies',
    description:
      'Four machines bootstrap. The candidate crashes after its genesis is certified, before any other node knows.' +
      '\nThe next candidate learns the accepted genesis from the promises, and adopts it in a higher term.',
    scenario: {
      seed: 77,
      expect: 4,
      machines: machines(4),
      distribution: 'none',
      faults: [
        { at: 50, machine: 1, kind: 'crash', point: 'after-write', skip: 2, power: false, offMs: 20_000 },
      ],
      calmAt: 30_000,
    },
  },
  {
    name: 'the-leader-dies',
    startsLike: 'an-upgrade-completes',
    description:
      'The leader of three servers and an agent loses power. The other two servers elect a new leader. The old' +
      '\nleader restarts with the same identity and becomes a follower.',
    scenario: {
      expect: 4,
      machines: machines(4),
      distribution: 'none',
      faults: [{ at: 10_000, machine: 1, kind: 'crash', point: null, skip: 0, power: true, offMs: 10_000 }],
      network: { noticeMs: [8_000] },
      calmAt: 21_000,
    },
  },
  {
    name: 'a-fourth-node-joins',
    description:
      'A fourth machine joins a cluster of three. It is admitted as an agent, whatever hardware it claims.',
    scenario: {
      expect: 3,
      machines: [...machines(3), { startAt: 8_000, preference: 'prefer', cpus: 64, memoryMiB: 262_144 }],
      distribution: 'none',
      calmAt: 9_000,
    },
  },
  {
    name: 'expect-values-differ',
    startsLike: 'a-fourth-node-joins',
    description:
      'A machine with `expect: 4` finds a cluster of three. It rejects the genesis and reports the reason.',
    scenario: {
      expect: 3,
      machines: [...machines(3), { startAt: 8_000, expect: 4 }],
      distribution: 'none',
      endAt: 12_000,
    },
  },
  {
    name: 'a-dead-server-is-replaced',
    startsLike: 'an-upgrade-completes',
    description:
      'One of three servers fails permanently. After the grace period, it is removed from the voters and from the' +
      '\nplan, and an eligible agent replaces it.',
    scenario: {
      expect: 4,
      machines: machines(4),
      distribution: 'none',
      membership: { replaceAfterMs: 6_000 },
      faults: [{ at: 20_000, machine: 2, kind: 'dies' }],
      calmAt: 21_000,
    },
  },
  {
    name: 'an-operator-recovers-the-quorum',
    startsLike: 'three-nodes-form',
    description:
      'Two of three servers fail permanently, and the third waits. An operator reviews what remains and starts a' +
      '\nnew cluster generation. The survivor becomes the only voter and datastore member, and keeps its data.',
    scenario: {
      expect: 3,
      machines: machines(3),
      membership: { replaceAfterMs: 0 },
      faults: [
        { at: 30_000, machine: 0, kind: 'dies' },
        { at: 30_000, machine: 1, kind: 'dies' },
        { at: 45_000, machine: 2, kind: 'recover', signed: false },
      ],
      calmAt: 46_000,
    },
  },
  {
    name: 'a-revoked-node-stays-out',
    startsLike: 'an-upgrade-completes',
    description:
      'An operator revokes one of three servers. It is blocked immediately and then loses its vote, and the agent' +
      '\nreplaces it. The machine returns with a new disk and a new key, and waits for approval.',
    scenario: {
      expect: 4,
      machines: machines(4),
      distribution: 'none',
      membership: { replaceAfterMs: 0 },
      faults: [
        { at: 20_000, machine: 1, other: 0, kind: 'command', verb: 'revoke', as: 'agent', authorized: true },
        { at: 25_000, machine: 0, kind: 'wipe', offMs: 1_000 },
      ],
      calmAt: 27_000,
    },
  },
  {
    name: 'an-upgrade-completes',
    description:
      'An operator upgrades three servers and an agent with A/B slots. Each machine stages the image. The servers' +
      '\nreboot one at a time, the leader last, with a permit from a majority for every step. The agent follows.',
    scenario: {
      expect: 4,
      machines: machines(4),
      distribution: 'none',
      hasSlots: true,
      faults: [{ at: 20_000, machine: 1, kind: 'upgrade', image: 'good-1', policy: DEFAULT_ROLLOUT_POLICY }],
      calmAt: 21_000,
    },
  },
  {
    name: 'an-upgrade-halts',
    startsLike: 'an-upgrade-completes',
    description:
      'An operator upgrades to an image that fails its first boot. The first server falls back automatically, and' +
      '\nits result releases the lock. The rollout halts and reports the reason. No other machine reboots.',
    scenario: {
      expect: 4,
      machines: machines(4),
      distribution: 'none',
      hasSlots: true,
      faults: [
        { at: 20_000, machine: 1, kind: 'upgrade', image: 'panics-1', policy: DEFAULT_ROLLOUT_POLICY },
      ],
      calmAt: 21_000,
      endAt: 120_000,
    },
  },
  {
    name: 'unapproved-nodes-stay-agents',
    description:
      'Three unapproved machines with the token ask to be servers of a one-machine cluster that allows three nodes.' +
      '\nTwo are admitted as agents, and the third is rejected because the cluster is full. No voter is added.',
    scenario: {
      expect: 1,
      machines: [{}, ...machines(3).map(() => ({ startAt: 8_000, preference: 'prefer', cpus: 64 }) as const)],
      servers: 3,
      distribution: 'none',
      membership: { maxNodes: 3 },
      calmAt: 9_000,
      endAt: 14_000,
    },
  },
]
