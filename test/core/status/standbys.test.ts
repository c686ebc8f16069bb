/** Checks how the status, the dashboard and the pre-pulling treat claims with the failover annotation. */
import { describe, expect, it } from 'vitest'
import { evaluateApps } from '../../../src/core/status/apps/app-health.ts'
import { listRisks } from '../../../src/core/status/apps/risks.ts'
import { reportedStandbys, STANDBYS_MAX, type StandbyStatus } from '../../../src/core/status/apps/standbys.ts'
import { WorkloadIndex } from '../../../src/core/status/apps/workloads.ts'
import type { ClusterHealth } from '../../../src/core/status/health.ts'
import { listFigures } from '../../../src/core/status/overview/figures.ts'
import { listObservations } from '../../../src/core/status/overview/observations.ts'
import { volumeTable } from '../../../src/features/dashboard/volume-table.ts'
import { nextPull } from '../../../src/features/placement/core/image-pulls.ts'
import { NOT_SPREADING, spreadApps } from '../../../src/features/placement/core/spreading.ts'
import { listingSchema, withStandbys } from '../../../src/features/volumes/core/listing.ts'
import { readWorkloads } from '../../../src/host/observe/health/read-workloads.ts'
import { readyStatus } from '../../host/api/fixtures.ts'
import {
  apiOf,
  kubernetesNode,
  type Lists,
  localVolume,
  members,
  pod,
  specWithClaim,
  workload,
} from '../../host/observe/health/kubernetes.ts'

const PROTECTED: StandbyStatus = { claim: 'shop/till', standby: 'rack-3', copyAgeMs: 4_200, risk: null }
const AT_RISK: StandbyStatus = {
  claim: 'shop/log',
  standby: null,
  copyAgeMs: null,
  risk: 'it has no standby yet',
}

const SPEC = { ...specWithClaim('till'), containers: [{ image: 'till:3' }] }
const TILL: Lists = {
  deployments: [workload('till')],
  pods: [pod('till', 'rack-1', { spec: SPEC })],
  persistentvolumes: [localVolume('till', 'rack-1')],
}

async function indexWith(
  lists: Lists,
  standbys: StandbyStatus[],
  ...unreachable: string[]
): Promise<WorkloadIndex> {
  const workloads = await readWorkloads(apiOf(lists), false)
  return new WorkloadIndex({ ...workloads, standbys }, members(...unreachable), Date.now())
}

describe('an app with a volume', () => {
  it('is at risk without the annotation, which the hint names', async () => {
    const index = await indexWith(TILL, [])

    expect(listRisks(index)).toEqual(['rack-1 alone runs shop/till with its volume'])
    expect(evaluateApps(index, Date.now())[0]?.risk?.hint).toContain('muster.dev/failover=true')
  })

  it('is not at risk while its claim is protected', async () => {
    const index = await indexWith(TILL, [PROTECTED])

    expect(listRisks(index)).toEqual([])
    expect(evaluateApps(index, Date.now())[0]?.risk).toBeNull()
  })

  it('is at risk again if its claim would not fail over', async () => {
    const index = await indexWith(TILL, [{ ...PROTECTED, risk: 'the copy is old' }])

    expect(evaluateApps(index, Date.now())[0]?.risk?.hint).toContain('would not fail over')
  })

  it('gets no advice to restore a backup while its standby can take over', async () => {
    const [app] = evaluateApps(await indexWith(TILL, [PROTECTED], 'rack-1'), Date.now())

    expect(app?.why).toBe(
      'its volume is on rack-1, which is unreachable; its standby rack-3 takes over if its copy is current',
    )
  })

  it('is never evicted to spread its replicas', async () => {
    const pods = ['a', 'b'].map((uid) => pod('till', 'rack-1', { spec: SPEC, metadata: { uid } }))
    const index = await indexWith({ ...TILL, deployments: [workload('till', 2)], pods }, [PROTECTED])

    const { state } = spreadApps(NOT_SPREADING, index, 0)
    expect(spreadApps(state, index, 3_600_000).actions).toEqual([])
  })
})

it.for(['ReplicaSet', 'StatefulSet'])(
  'the image of a %s with failover is pre-pulled on its standby first',
  async (kind) => {
    const nodes = ['rack-1', 'rack-2', 'rack-3']
      .map((name) => kubernetesNode(name))
      .map((node) => ({ ...node, status: { ...node.status, images: [{ names: ['pause'] }] } }))
    const lists = {
      [kind === 'ReplicaSet' ? 'deployments' : 'statefulsets']: [workload('till')],
      pods: [pod('till', 'rack-1', { kind, spec: SPEC })],
      persistentvolumes: [localVolume('till', 'rack-1')],
      nodes,
    }
    const index = await indexWith(lists, [PROTECTED])

    expect(nextPull(new Map(), await indexWith(lists, []), true, 0).action.kind).toBe('none')
    expect(nextPull(new Map(), index, true, 0).action).toMatchObject({ missing: { machine: 'rack-3' } })
    expect(listRisks(index)).toEqual([
      'shop/till cannot move without the registry: images are missing on rack-3, rack-2',
    ])
  },
)

describe('the status', () => {
  const remarks = { unanswered: [], risks: [], volumes: 0, standbys: [PROTECTED, AT_RISK] }
  const health: ClusterHealth = { apiVersion: 'muster/v1', machines: [], apps: [], backup: null, remarks }
  const figures = (showsNames: boolean): string[] =>
    listFigures(readyStatus(), health, new Date(), showsNames)
      .slice(1)
      .map(({ label, text }) => `${label}  ${text}`)

  it('shows each standby and the age of its copy, or only their number', () => {
    expect(figures(true)).toEqual(['standby  shop/till: rack-3, copy 4 s old', 'standby  shop/log: none'])
    expect(figures(false)).toEqual(['volumes ready to fail over  1 of 2'])
  })

  it('lists a claim that would not fail over', () => {
    expect(listObservations(readyStatus(), health)).toMatchObject([
      { label: 'at risk', text: 'shop/log would not fail over now: it has no standby yet' },
    ])
  })

  it('keeps the claims at risk if there are too many to report', () => {
    const reported = reportedStandbys([...Array(STANDBYS_MAX).fill(PROTECTED), AT_RISK])

    expect([reported.length, reported[0]]).toEqual([STANDBYS_MAX, AT_RISK])
  })
})

it('the dashboard shows a volume’s standby', async () => {
  const state = {
    isAlive: true,
    isScheduled: true,
    backup: null,
    places: [],
    problems: [],
    order: null,
    outcome: null,
  }
  const volumes = [{ ...state, claim: 'shop/till', machine: 'rack-1', path: '/till' }]
  const listing = withStandbys(listingSchema.parse({ volumes, unsaved: [] }), [AT_RISK, PROTECTED])

  expect(String(await volumeTable(listing, new Date()))).toContain('on rack-1; standby: rack-3, copy 4 s old')
})
