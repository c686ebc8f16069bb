import { afterAll, describe, vi } from 'vitest'
import { formationContract, machineContract } from './contract.ts'
import { EtcdLab, type EtcdLabMember } from './etcd-lab.ts'

/** Shorten the timeouts but keep their relative order. Otherwise some tests would take almost a minute. */
vi.mock('../../../../src/host/distribution/timing.ts', async (original) => ({
  ...(await original<object>()),
  TRANSIENT_PROBLEM_GRACE_MS: 500,
  NO_LEADER_GRACE_MS: 4_000,
  EVICT_AFTER_MS: 2_000,
  ETCD_STOP_GRACE_MS: 2_000,
  HEALTHY_POLL_INTERVAL_MS: 1_000,
  BLOCKED_POLL_INTERVAL_MS: 500,
}))

describe('etcd members', formationContract)

describe.concurrent('on a single etcd machine,', () => {
  const lab = new EtcdLab()
  let machines = 0
  afterAll(() => lab.close())
  machineContract((): { lab: EtcdLab; node: EtcdLabMember } => {
    machines += 1
    return { lab, node: lab.member(machines, `machine-${machines}`) }
  })
})
