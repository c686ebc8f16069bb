/** The claim shop/till on the agent d of `backup-fixtures.ts`, with a current copy on the server b. */
import { pathStateOf } from '../../../sim/volumes/targets.ts'
import type { FailoverGroup } from '../../../src/features/volumes/core/failover-groups.ts'
import type { Pairing } from '../../../src/features/volumes/core/pairing.ts'
import type { LeaderFacts } from '../../../src/features/volumes/core/pairing-actions.ts'
import type { MachinePaths, PathState } from '../../../src/features/volumes/core/path-state.ts'
import type { GroupPod } from '../../../src/features/volumes/core/pods.ts'
import { parseBackupPolicy } from '../../../src/features/volumes/core/policy.ts'
import type { LocalVolume, VolumeRecord } from '../../../src/features/volumes/core/record.ts'
import { pathsToInspect } from '../../../src/features/volumes/core/targets.ts'
import { CLAIM, till, viewOf } from './backup-fixtures.ts'

export const PAIRING: Pairing = {
  id: '00000000-0000-4000-8000-0000000000aa',
  cluster: 'ours',
  epoch: 1,
  primary: { id: 'd', name: 'd' },
  standby: { id: 'b', name: 'b' },
  volumes: [{ claim: CLAIM, path: '/storage/till' }],
  pauseMs: 2_000,
  move: null,
}

export const annotated = (machine: string, record: Partial<VolumeRecord> = {}): LocalVolume => ({
  ...till(machine, record),
  policy: parseBackupPolicy({ 'muster.dev/failover': 'true' }),
})

type Changes = Partial<LeaderFacts> & {
  unreachable?: string
  /** The machines whose Nodes are cordoned. */
  cordoned?: string
  group?: Partial<FailoverGroup>
  /** Changes to each machine's answer about its paths. Null stands for no answer. */
  disks?: Record<string, Partial<PathState> | ((path: string) => Partial<PathState>) | null>
}

export const podOf = (claims: string[], changes: Partial<GroupPod> = {}): GroupPod => ({
  namespace: 'shop',
  labels: {},
  machine: 'd',
  nodeSelector: {},
  nodeAffinity: [],
  tolerations: [],
  affinity: [],
  antiAffinity: [],
  requests: {},
  hostPorts: [],
  state: 'active',
  description: 'the pod',
  claims,
  images: [],
  hostPaths: [],
  obstacle: null,
  ...changes,
})

/** The machines in `unreachable` count as lost, unless `lost` says otherwise. The server a is cordoned by default. */
export function factsOf({
  unreachable = '',
  cordoned = 'a',
  group,
  disks = {},
  ...changes
}: Changes = {}): LeaderFacts {
  const volumes = changes.volumes ?? [annotated('d')]
  const facts = {
    view: viewOf('a', {}, unreachable),
    epoch: 1,
    failoverAfterMs: 6_000,
    pairings: [PAIRING],
    volumes,
    directories: volumes,
    pods: [],
    nodes: [...'abcd'].map((name) => ({
      name,
      labels: { name },
      isReady: true,
      isCordoned: cordoned.includes(name),
      taints: [],
      allocatable: { memory: 4 },
      architecture: 'amd64',
      images: new Set<string>(),
    })),
    groups: [
      {
        volumes,
        machine: volumes[0]?.machine ?? '',
        obstacle: null,
        hasPods: true,
        hasRunningPod: true,
        isCordoned: false,
        ...group,
      },
    ],
    reports: new Map([[PAIRING.id, { id: PAIRING.id, copyAgeMs: 4_000, isProtected: true, error: null }]]),
    lost: new Set(unreachable),
    abandoned: new Set<string>(),
    draining: null,
    ...changes,
  }

  const answerOf = (name: string): MachinePaths => {
    const disk = disks[name]
    if (disk === null || unreachable.includes(name))
      return { error: { message: `${name} does not answer`, hint: '' } }
    const stateOf = (path: string) => ({
      ...pathStateOf(path),
      ...(typeof disk === 'function' ? disk(path) : disk),
    })
    return new Map(pathsToInspect(volumes, name, facts).map((path) => [path, stateOf(path)]))
  }
  return { ...facts, paths: new Map([...'abcd'].map((name) => [name, answerOf(name)])) }
}
