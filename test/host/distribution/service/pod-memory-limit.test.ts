import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { describe, expect, it } from 'vitest'
import { limitPodMemory, podMemoryLimit } from '../../../../src/host/distribution/service/pod-memory-limit.ts'
import { parseMemorySettings } from '../../../../src/host/distribution/service/systemd.ts'
import { putFile, testDirectory } from '../../../directories.ts'

const MIB = 2 ** 20

describe('the memory limit for all pods', () => {
  it.each([
    [
      'is the total RAM minus the memory used outside pods, minus the withheld cache',
      2_500,
      1_280,
      3_180 * MIB,
    ],
    ['withholds at most systemd’s MemoryMin plus that cache from pods', 500, 1_280, 2_400 * MIB],
    ['is the total RAM if the user sets systemd’s MemoryMin to 0', 2_500, 0, 4_000 * MIB],
    ['is not lowered below the memory that the pods already use', 200, 3_000, null],
    ['is not changed if systemd’s MemoryMin setting cannot be read', 2_500, Number.NaN, null],
  ])('%s', (_, available, memoryMin, limit) => {
    const machine = { total: 4_000 * MIB, usedByPods: 1_000 * MIB, systemReserved: 320 * MIB }
    expect(podMemoryLimit({ ...machine, available: available * MIB, memoryMin: memoryMin * MIB })).toBe(limit)
  })

  it.each([
    ['v1', 'memory/kubepods.slice/memory.limit_in_bytes', `MemoryMax=infinity\nMemoryLimit=${MIB}`],
    ['v2', 'kubepods.slice/memory.max', `MemoryMax=${MIB}`],
  ])('does not exceed the limit that the kubelet has configured on cgroup %s', async (_, path, shown) => {
    const root = testDirectory()
    const file = join(root, 'sys/fs/cgroup', path)
    const fields = ['total_rss', 'total_shmem', 'active_file', 'inactive_file', 'slab_reclaimable']
    putFile(join(file, '../memory.stat'), fields.map((field) => `${field} 1024\n`).join(''))
    putFile(join(file, '../memory.current'), '4096')
    putFile(file, '8192')
    await limitPodMemory(root, 4_096, parseMemorySettings('', 'kubepods.slice').max)
    expect(readFileSync(file, 'utf8')).toBe('8192')
    await limitPodMemory(
      root,
      4_096,
      parseMemorySettings(`${shown}\nId=kubepods.slice`, 'kubepods.slice').max,
    )
    expect(readFileSync(file, 'utf8')).toBe(String(MIB))
  })
})
