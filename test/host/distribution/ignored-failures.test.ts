/** Tests the optional steps whose failure must not keep k3s from running. */
import { existsSync, mkdirSync, readFileSync } from 'node:fs'
import { join } from 'node:path'
import { expect, it, vi } from 'vitest'
import { shortenConntrackTimeout } from '../../../src/host/distribution/failover/unanswered-connections.ts'
import { ReadyMarker } from '../../../src/host/distribution/kubernetes/ready-marker.ts'
import { adjustMemoryProtection } from '../../../src/host/distribution/service/memory-protection.ts'
import { limitPodMemory } from '../../../src/host/distribution/service/pod-memory-limit.ts'
import { putFile, useEmptyDirectory } from '../../directories.ts'

const root = useEmptyDirectory()
const MEMORY_STAT = ['file_mapped', 'active_file', 'inactive_file', 'slab_reclaimable']
  .map((field) => `${field} 0\n`)
  .join('')

it('a node counts as having been ready although its marker file cannot be written', async () => {
  mkdirSync(join(root, 'was-ready.new/in-the-way'), { recursive: true })
  const marker = new ReadyMarker(root)
  await marker.set()
  expect([marker.isSet, existsSync(join(root, 'was-ready'))]).toEqual([true, false])
})

it('the conntrack timeout is lowered later if its kernel module is not loaded yet', async () => {
  using now = vi.spyOn(performance, 'now').mockReturnValue(0)
  const sysctl = join(root, 'timeout')
  let polls = 0
  const loop = shortenConntrackTimeout(() => {
    if (++polls === 2) putFile(sysctl, '120\n')
    return true
  }, sysctl)
  await expect
    .poll(() => {
      now.mockReturnValue(performance.now() + 10_000)
      return readFileSync(sysctl, 'utf8')
    })
    .toBe('5')
  await loop.stop()
})

it('the memory protection of the other cgroups is adjusted although one cannot be written', async () => {
  const slice = join(root, 'sys/fs/cgroup/system.slice')
  for (const group of ['', 'broken.service', 'k3s.service']) {
    putFile(join(slice, group, 'memory.stat'), MEMORY_STAT)
    putFile(join(slice, group, 'memory.current'), '9000')
  }
  mkdirSync(join(slice, 'broken.service/memory.min'))
  await adjustMemoryProtection(root, ['broken.service', 'k3s.service'], () => 1_000)
  expect(readFileSync(join(slice, 'k3s.service/memory.min'), 'utf8')).toBe('1000')
})

it('a memory limit for the pods that cannot be written fails no poll', async () => {
  const slice = join(root, 'sys/fs/cgroup/kubepods.slice')
  putFile(join(slice, 'memory.stat'), MEMORY_STAT)
  putFile(join(slice, 'memory.current'), '9000')
  mkdirSync(join(slice, 'memory.max'))
  await expect(limitPodMemory(root, 4_096, Number.POSITIVE_INFINITY)).resolves.toBeUndefined()
})
