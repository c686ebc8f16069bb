import type { NodeId } from '../../../src/core/base/ids.ts'
import type { Plan } from '../../../src/core/plan/plan.ts'
import type { ShutdownRecord, ShutdownRequestMessage } from '../../../src/core/shutdown/request.ts'
import { formed, planIn } from '../harness.ts'

export const TIMEOUT_MS = 100_000

export const ORDER: ShutdownRequestMessage = {
  ids: ['old'],
  who: 'root',
  why: null,
  boot: 'boot 1',
  until: TIMEOUT_MS,
  timeoutMs: TIMEOUT_MS,
  stage: 'announce',
  remarks: { apps: null, backup: null },
}

const { plan } = planIn((await formed({ count: 1 })).actor(0))

export const planWith = (members: readonly { id: string; name: string; role: string }[]): Plan => ({
  ...plan,
  members: plan.members.flatMap((founder) =>
    members.map(({ id, name, role }) => ({
      ...founder,
      id: id as NodeId,
      name,
      role: role === 'server' ? role : 'agent',
    })),
  ),
})

export const SHUTTING_DOWN: ShutdownRecord = { ...ORDER, phase: 'going', expected: ['a'], failure: null }
