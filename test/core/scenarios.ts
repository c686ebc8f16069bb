/** The scenarios that the golden transcripts record. */
import { machines, type Scenario } from '../../sim/engine/scenario.ts'
import { DEFAULT_POLICY } from '../../src/core/plan/os.ts'

export interface TranscriptScenario {
  readonly name: string
  readonly about: string
  /** Names a scenario that starts the same way. The transcript omits the shared first lines, ignoring hashes. */
  readonly startsLike?: string
  readonly scenario: Scenario
}

export const scenarios: readonly TranscriptScenario[] = [
  {
    name: 'three-nodes-form',
    about:
      'Three machines are switched on together and become one cluster with a datastore of three members.',
    scenario: { expect: 3, machines: machines(3) },
  },
  {
    name: 'the-candidate-dies',
    about:
      'Four machines. The candidate dies when its genesis is certified and nobody knows it yet. Another stands,' +
      '\nhears from its promises what was accepted, and adopts it: the same genesis, in a higher term.',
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
    about:
      'Three servers and an agent. The leader loses power; the two that are left elect another of them, and the' +
      '\nold leader comes back as itself and follows.',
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
    about:
      'Three machines have formed a cluster. A fourth comes later and is admitted as an agent, whatever it claims to be.',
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
    about:
      'Three machines have formed a cluster. A fourth is told to expect four: it refuses their genesis and says why.',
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
    about:
      'Three servers and an agent that may serve. One server dies for good; after its grace it is taken out of the' +
      '\nvoters and of the plan, and the agent takes its place.',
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
    about:
      'Three servers, two of which are lost for good. The third does nothing by itself. An operator is shown what is left,' +
      '\nand begins a new generation: it votes alone, and its datastore forgets the others and goes on with its own data.',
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
    about:
      'Three servers and an agent. An operator revokes one server on another: it is out at once, then votes no more, and' +
      '\nthe agent takes its place. With a new disk and a new key it comes back, and waits for approval.',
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
    about:
      'Three servers and an agent that boot from slots. An operator upgrades them: each stages the image; the servers' +
      '\nreboot one by one, each with the permit of a majority for every step, the leader last; then the agent.',
    scenario: {
      expect: 4,
      machines: machines(4),
      distribution: 'none',
      hasSlots: true,
      faults: [{ at: 20_000, machine: 1, kind: 'upgrade', image: 'good-1', policy: DEFAULT_POLICY }],
      calmAt: 21_000,
    },
  },
  {
    name: 'an-upgrade-halts',
    startsLike: 'an-upgrade-completes',
    about:
      'The same with an image that dies in its first boot: the first server falls back by itself, its result releases the' +
      '\nlock, the rollout halts and says why, and nobody else reboots.',
    scenario: {
      expect: 4,
      machines: machines(4),
      distribution: 'none',
      hasSlots: true,
      faults: [{ at: 20_000, machine: 1, kind: 'upgrade', image: 'panics-1', policy: DEFAULT_POLICY }],
      calmAt: 21_000,
      endAt: 120_000,
    },
  },
  {
    name: 'unapproved-nodes-stay-agents',
    about:
      'A cluster of one machine, with place for three. Three strangers with the token come, who would all serve:' +
      '\ntwo are let in as agents, the third is told that it is full. The one voter stays the only one.',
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
