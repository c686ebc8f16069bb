/**
 * Each plan change is valid for one plan, and invalid for variants that differ in one detail. Only a faulty leader
 * would propose the variants.
 */
import { beforeAll, describe, expect, test } from 'vitest'
import type { NodeId } from '../../../src/core/base/ids.ts'
import { SERVERS_MAX } from '../../../src/core/plan/changes/membership.ts'
import { DEFAULT_ROLLOUT_POLICY } from '../../../src/core/plan/os.ts'
import type { DepartedMember, Plan } from '../../../src/core/plan/plan.ts'
import { type Case, DEPARTED, type PlanFixture, planFixture, withLock } from './full-plan.ts'

const gone = (changes: Partial<DepartedMember>): DepartedMember => ({ ...DEPARTED, ...changes })

/** For each kind of change: one valid case, and invalid cases keyed by what is wrong with them. */
const CASES: Readonly<
  Record<string, (planFixture: PlanFixture) => readonly [Case, Readonly<Record<string, Case>>]>
> = {
  'initialise the datastore': ({ datastore, server: node, other, agent }) => {
    const none = datastore({ clusterId: null, members: [] })
    return [
      [none, { kind: 'initialise', node }],
      {
        'an agent': [none, { kind: 'initialise', node: agent }],
        'there is a datastore': [datastore({}), { kind: 'initialise', node }],
        'another lock is held': [
          withLock(none, { kind: 'run', node: other, attempt: 1, acceptDowntime: false }),
          { kind: 'initialise', node },
        ],
        'data of one is left': [
          datastore({ clusterId: null, members: [], remains: { clusterId: 'ds-1', nodes: [other] } }),
          { kind: 'initialise', node },
        ],
      },
    ]
  },
  'rebuild the datastore': ({ datastore, server: node, other, agent }) => {
    const from = (...nodes: NodeId[]): Plan =>
      datastore({ clusterId: null, members: [], remains: { clusterId: 'ds-1', nodes } })
    return [
      [from(node, other), { kind: 'reset', node }],
      {
        'another has the better data': [from(other, node), { kind: 'reset', node }],
        'an agent': [from(agent), { kind: 'reset', node: agent }],
      },
    ]
  },
  'restore a snapshot in an OS rollback': ({ image, datastore, server: node, other, agent }) => {
    const restore = { name: 'before', node, isBegun: false }
    const back = { isBack: true, moved: [node], restore }
    const what = { kind: 'restore', node } as const
    return [
      [image(back), what],
      {
        'the rollout is paused': [image({ ...back, state: 'paused' }), what],
        'it went back already': [image({ ...back, restore: { ...restore, isBegun: true } }), what],
        'another has the snapshot': [image({ ...back, restore: { ...restore, node: other } }), what],
        'its machine did not go back yet': [image({ ...back, moved: [] }), what],
        'a machine is down': [image({ ...back, under: [{ node: agent, attempt: 1 }] }), what],
        'there is no datastore': [
          { ...image(back), datastore: datastore({ clusterId: null, members: [] }).datastore },
          what,
        ],
        'it is no longer a server': [
          image({ ...back, moved: [agent], restore: { ...restore, node: agent } }),
          { kind: 'restore', node: agent },
        ],
      },
    ]
  },
  'join a server to the datastore': ({ datastore, leader, server, other: node, agent }) => {
    const two = datastore({ members: [leader, server] })
    return [
      [two, { kind: 'join', node }],
      {
        'an agent': [two, { kind: 'join', node: agent }],
        'a member': [two, { kind: 'join', node: server }],
      },
    ]
  },
  'abort a datastore join': ({ plan, server: node, other }) => {
    const held = withLock(plan, { kind: 'join', node, attempt: 5 })
    return [
      [held, { kind: 'abort', node, attempt: 5 }],
      {
        'another node’s lock': [held, { kind: 'abort', node: other, attempt: 5 }],
        'an earlier lock': [held, { kind: 'abort', node, attempt: 4 }],
        'no join': [
          withLock(plan, { kind: 'reboot', node, attempt: 5 }),
          { kind: 'abort', node, attempt: 5 },
        ],
      },
    ]
  },
  'give a server new k3s settings': ({ settings, datastore, leader, server: node, agent }) => [
    [settings({}), { kind: 'upgrade', node }],
    {
      'an agent': [settings({}), { kind: 'upgrade', node: agent }],
      'the leader before the others': [settings({}), { kind: 'upgrade', node: leader }],
      'it has the settings': [settings({ moved: [node] }), { kind: 'upgrade', node }],
      'the rollout is paused': [settings({ state: 'paused' }), { kind: 'upgrade', node }],
      'nobody accepted the downtime': [
        {
          ...settings({ acceptDowntime: false }),
          datastore: datastore({ members: [leader, node] }).datastore,
        },
        { kind: 'upgrade', node },
      ],
    },
  ],
  'give an agent new k3s settings': ({ settings, plan: { voters }, agent: node, spare }) => {
    const moved = [...voters]
    return [
      [settings({ moved }), { kind: 'turn', node }],
      {
        'a server is outdated': [settings({ moved: moved.slice(1) }), { kind: 'turn', node }],
        'it has the settings': [settings({ moved: [...moved, node] }), { kind: 'turn', node }],
        'it is mid-step': [settings({ moved, under: [node], maxUnavailable: 2 }), { kind: 'turn', node }],
        'too many are mid-step': [settings({ moved, under: [spare] }), { kind: 'turn', node }],
        'the rollout is paused': [settings({ moved, state: 'paused' }), { kind: 'turn', node }],
      },
    ]
  },
  'record that an agent runs new k3s settings': ({ settings, agent: node, spare }) => {
    const plan = settings({ under: [node] })
    return [
      [plan, { kind: 'turned', node, number: 3 }],
      {
        'an earlier rollout': [plan, { kind: 'turned', node, number: 2 }],
        'it had no step': [plan, { kind: 'turned', node: spare, number: 3 }],
      },
    ]
  },
  'halt a settings rollout': ({ settings, agent: node }) => {
    const reason = 'it fails'
    return [
      [settings({}), { kind: 'halt', node, number: 3, reason }],
      {
        'an earlier rollout': [settings({}), { kind: 'halt', node, number: 2, reason }],
        'the rollout is paused': [settings({ state: 'paused' }), { kind: 'halt', node, number: 3, reason }],
      },
    ]
  },
  'complete a settings rollout': ({ settings, plan: { members }, server: node }) => {
    const moved = members.map(({ id }) => id)
    const done = settings({ moved })
    return [
      [done, { kind: 'rolled', number: 3 }],
      {
        'an earlier rollout': [done, { kind: 'rolled', number: 2 }],
        'a server is outdated': [
          settings({ moved: moved.filter((id) => id !== node) }),
          { kind: 'rolled', number: 3 },
        ],
        'a server is mid-step': [
          withLock(done, { kind: 'upgrade', node, attempt: 5 }),
          { kind: 'rolled', number: 3 },
        ],
      },
    ]
  },
  'reboot a server into a new OS image': ({ image, settings, leader, server: node, agent }) => [
    [image({}), { kind: 'reboot', node }],
    {
      'an agent': [image({}), { kind: 'reboot', node: agent }],
      'the leader': [image({}), { kind: 'reboot', node: leader }],
      'it boots the image': [image({ moved: [node] }), { kind: 'reboot', node }],
      'the rollout is paused': [image({ state: 'paused' }), { kind: 'reboot', node }],
      'nobody accepted the downtime': [
        { ...image({}), voters: [leader, node] },
        { kind: 'reboot', node },
      ],
      'a settings rollout runs': [
        { ...image({}), rollout: settings({}).rollout },
        { kind: 'reboot', node },
      ],
    },
  ],
  'reboot an agent into a new OS image': ({ image, settings, server, agent: node, spare }) => {
    const other = { node: spare, attempt: 1 }
    return [
      [image({}), { kind: 'os-turn', node }],
      {
        'a server': [image({}), { kind: 'os-turn', node: server }],
        'it boots the image': [image({ moved: [node] }), { kind: 'os-turn', node }],
        'it is mid-step': [
          image({ under: [{ node, attempt: 1 }], policy: { ...DEFAULT_ROLLOUT_POLICY, maxUnavailable: 2 } }),
          { kind: 'os-turn', node },
        ],
        'too many are mid-step': [image({ under: [other] }), { kind: 'os-turn', node }],
        'a settings rollout runs': [
          { ...image({}), rollout: settings({}).rollout },
          { kind: 'os-turn', node },
        ],
        'another canary is mid-step': [
          image({
            under: [other],
            isCanaryPassed: false,
            policy: { ...DEFAULT_ROLLOUT_POLICY, canary: 2, maxUnavailable: 2 },
          }),
          { kind: 'os-turn', node },
        ],
      },
    ]
  },
  'record that a machine runs a new OS image': ({ image, agent: node }) => [
    [image({}), { kind: 'os-moved', node, number: 4 }],
    {
      'an earlier rollout': [image({}), { kind: 'os-moved', node, number: 3 }],
      'it is known': [image({ moved: [node] }), { kind: 'os-moved', node, number: 4 }],
      'no member': [image({}), { kind: 'os-moved', node: 'gone' as NodeId, number: 4 }],
    },
  ],
  'record a failed OS upgrade': ({ image, agent: node, spare }) => {
    const plan = image({ under: [{ node, attempt: 7 }] })
    const reason = 'it fell back'
    return [
      [plan, { kind: 'os-failed', node, attempt: 7, reason }],
      {
        'an earlier step': [plan, { kind: 'os-failed', node, attempt: 6, reason }],
        'another node’s step': [plan, { kind: 'os-failed', node: spare, attempt: 7, reason }],
      },
    ]
  },
  'halt an OS rollout': ({ image, agent: node }) => {
    const reason = 'it fails'
    return [
      [image({}), { kind: 'os-halt', node, number: 4, reason }],
      {
        'an earlier rollout': [image({}), { kind: 'os-halt', node, number: 3, reason }],
        'the rollout is paused': [image({ state: 'paused' }), { kind: 'os-halt', node, number: 4, reason }],
      },
    ]
  },
  'start removing a server': ({ plan, server: node, agent }) => [
    [plan, { kind: 'remove', node, why: 'dead' }],
    {
      'nobody revoked it': [plan, { kind: 'remove', node, why: 'revoked' }],
      'an agent': [plan, { kind: 'remove', node: agent, why: 'dead' }],
      'the only server': [
        { ...plan, voters: [node] },
        { kind: 'remove', node, why: 'dead' },
      ],
    },
  ],
  'record that a server left the datastore': ({ plan, datastore, leader, server, other: node }) => {
    const lock = { kind: 'remove', node, attempt: 5, why: 'dead', successor: null } as const
    return [
      [withLock(plan, lock), { kind: 'datastore-left', node, attempt: 5 }],
      {
        'an earlier removal': [withLock(plan, lock), { kind: 'datastore-left', node, attempt: 4 }],
        'no member': [
          withLock(datastore({ members: [leader, server] }), lock),
          { kind: 'datastore-left', node, attempt: 5 },
        ],
      },
    ]
  },
  'finish removing a server': ({ plan, datastore, leader, server, other: node }) => {
    const lock = { kind: 'remove', node, attempt: 5, why: 'dead', successor: null } as const
    const out = withLock(datastore({ members: [leader, server] }), lock)
    return [
      [out, { kind: 'left', node, attempt: 5 }],
      {
        'an earlier removal': [out, { kind: 'left', node, attempt: 4 }],
        'the datastore has it': [withLock(plan, lock), { kind: 'left', node, attempt: 5 }],
        'another node’s removal': [out, { kind: 'left', node: server, attempt: 5 }],
        'the last voter': [
          { ...out, voters: [node] },
          { kind: 'left', node, attempt: 5 },
        ],
      },
    ]
  },
  'promote an agent to server': ({ plan, server, other, agent: node }) => {
    const bytes = new Uint8Array(4)
    const what = { kind: 'promote', sealed: { node, sealed: bytes } } as const
    const members = plan.members.map((member) =>
      member.id === node ? { ...member, mayServe: false } : member,
    )
    const many = Array.from({ length: SERVERS_MAX }, (_, i) => `voter ${i}` as NodeId)
    return [
      [plan, what],
      {
        'a server': [plan, { kind: 'promote', sealed: { node: server, sealed: bytes } }],
        'it is not eligible': [{ ...plan, members }, what],
        'there are enough': [{ ...plan, voters: many }, what],
        'another lock is held': [withLock(plan, { kind: 'join', node: other, attempt: 5 }), what],
      },
    ]
  },
  'give a replacement machine the replaced machine’s name': ({ plan, server, agent: node }) => {
    const after = (changes: Partial<DepartedMember>, of: Partial<Plan> = {}): Plan => ({
      ...plan,
      ...of,
      departed: [gone({ successor: node, ...changes })],
    })
    const what = { kind: 'rename', node } as const
    const [{ name } = { name: '' }] = plan.members
    return [
      [after({}), what],
      {
        'it replaces nobody': [after({ successor: null }), what],
        'a server': [after({ successor: server }), { kind: 'rename', node: server }],
        'the other still votes': [after({}, { voters: [...plan.voters, 'gone' as NodeId] }), what],
        'somebody has the name': [after({ name }), what],
      },
    ]
  },
  'record a server’s uncoordinated reboot': ({ plan, server: node, other, agent }) => {
    const line = { index: 80, term: 1, cause: 'unguarded', node, at: 0, by: null }
    const recorded: Plan = { ...plan, history: [line] }
    return [
      [recorded, { kind: 'unguarded', node: other, since: 70 }],
      {
        'it is already recorded': [recorded, { kind: 'unguarded', node, since: 70 }],
        'an agent': [recorded, { kind: 'unguarded', node: agent, since: 70 }],
      },
    ]
  },
}

describe('a server that validates the leader’s proposals', () => {
  let fixture: PlanFixture
  beforeAll(async () => {
    fixture = await planFixture()
  })

  test.each(Object.entries(CASES))(
    'accepts a proposal to %s if the plan meets the preconditions for that step, and rejects the proposal otherwise',
    (_kind, caseOf) => {
      const [valid, others] = caseOf(fixture)
      expect(fixture.apply(valid)).not.toBeNull()
      for (const [why, given] of Object.entries(others)) expect(fixture.apply(given), why).toBeNull()
    },
  )
})
