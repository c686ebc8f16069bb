import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { describe, expect, it } from 'vitest'
import { limitPodMemory, podMemoryLimit } from '../../../../src/host/distribution/service/pod-memory-limit.ts'
import { putFile, testDirectory } from '../../../directories.ts'

const MIB = 2 ** 20

describe('the memory limit for all pods on cgroup v1', () => {
  it.each([
    ['is the total RAM minus the memory used outside pods, minus 320 MiB', 2_500, 1_280, 3_180 * MIB],
    ['withholds at most systemd’s MemoryMin plus 320 MiB from pods', 500, 1_280, 2_400 * MIB],
    ['is the total RAM if the user sets systemd’s MemoryMin to 0', 2_500, 0, 4_000 * MIB],
    ['is not lowered below the memory that the pods already use', 200, 3_000, null],
    ['is not changed if systemd’s MemoryMin setting cannot be read', 2_500, Number.NaN, null],
  ])('%s', (_, available, memoryMin, limit) => {
    const machine = { total: 4_000 * MIB, usedByPods: 1_000 * MIB }
    expect(podMemoryLimit({ ...machine, available: available * MIB, memoryMin: memoryMin * MIB })).toBe(limit)
  })

  it('does not exceed the limit that the kubelet has configured', async () => {
    const root = testDirectory()
    const pods = join(root, 'sys/fs/cgroup/memory/kubepods.slice')
    putFile(join(pods, 'memory.stat'), 'total_rss 4096\ntotal_shmem 0\n')
    putFile(join(pods, 'memory.limit_in_bytes'), '8192')
    await limitPodMemory(root, async ([unit]) =>
      unit === 'system.slice' ? [4_096] : [Number.POSITIVE_INFINITY, MIB],
    )
    expect(readFileSync(join(pods, 'memory.limit_in_bytes'), 'utf8')).toBe(String(MIB))
  })
})
