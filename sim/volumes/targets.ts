/** Describes a simulated machine as a target for volumes. It has one large, unencrypted disk without symlinks. */
import type { PathState } from '../../src/features/volumes/core/path-state.ts'

export const nodeObjectOf = ({
  name,
  ready = true,
  isCordoned = false,
  taints = [],
}: {
  name: string
  ready?: boolean
  isCordoned?: boolean
  taints?: readonly object[]
}): object => ({
  metadata: { name, labels: { 'kubernetes.io/hostname': name } },
  spec: { unschedulable: isCordoned, taints },
  status: { conditions: [{ type: 'Ready', status: ready ? 'True' : 'Unknown' }] },
})

export const pathStateOf = (path: string): PathState => ({
  path,
  realPath: path,
  device: '8:1',
  pathOnDevice: path,
  exists: true,
  diskError: null,
  isEncrypted: false,
  room: { backup: 1e12, restore: 1e12 },
  hasStandbyCopy: false,
})
