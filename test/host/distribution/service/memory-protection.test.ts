import { existsSync, readFileSync } from 'node:fs'
import { join } from 'node:path'
import { describe, expect, it } from 'vitest'
import {
  adjustMemoryProtection,
  protectedCacheBytes,
} from '../../../../src/host/distribution/service/memory-protection.ts'
import { withheldCacheBytes } from '../../../../src/host/distribution/service/pod-memory-limit.ts'
import { parseMemorySettings } from '../../../../src/host/distribution/service/systemd.ts'
import { putFile, useEmptyDirectory } from '../../../directories.ts'

const MIB = 2 ** 20
const root = useEmptyDirectory()
const fileOf = (service: string, name: string): string =>
  join(root, 'sys/fs/cgroup/system.slice', service, name)
const protectedMib = (service: string): number =>
  Number(readFileSync(fileOf(service, 'memory.min'), 'utf8')) / MIB

/** Writes a cgroup's files. The amounts are in MiB, and `cache` includes `mapped`. */
function putCgroup(service: string, { data = 0, cache = 0, mapped = 0, min = 0 }): void {
  const stat = {
    file_mapped: mapped,
    active_file: mapped,
    inactive_file: cache - mapped,
    slab_reclaimable: 0,
  }
  const lines = Object.entries(stat).map(([field, mebibytes]) => `${field} ${mebibytes * MIB}\n`)
  putFile(fileOf(service, 'memory.stat'), lines.join(''))
  putFile(fileOf(service, 'memory.current'), `${(data + cache) * MIB}\n`)
  putFile(fileOf(service, 'memory.min'), `${min * MIB}\n`)
}

function putServer(): void {
  putCgroup('', { data: 600, cache: 1_700, min: 1_664 })
  putCgroup('muster.service', { data: 100, cache: 700, mapped: 50, min: 384 })
  putCgroup('k3s.service', { data: 500, cache: 1_000, mapped: 150, min: 1_280 })
}

/** `shown` is the `MemoryMin` in MiB of the slice, muster and k3s, which is passed as systemctl prints it. */
function adjust(...shown: (number | 'infinity')[]): Promise<void> {
  const units = ['system.slice', 'muster.service', 'k3s.service']
  const text = shown
    .map((value, at) => `MemoryMin=${value === 'infinity' ? value : value * MIB}\nId=${units[at]}`)
    .join('\n\n')
  return adjustMemoryProtection(root, units.slice(1), (unit) => parseMemorySettings(text, unit).min)
}

describe('the memory protection of system services on cgroup v2', () => {
  it('covers each service’s data and code plus 24 MiB, but not its other cached files', async () => {
    putServer()
    await adjust(1_664, 384, 1_280)
    expect(['muster.service', 'k3s.service', ''].map(protectedMib)).toEqual([174, 674, 848])
  })

  it('counts at most 320 MiB of mapped files as code', async () => {
    putServer()
    putCgroup('k3s.service', { data: 500, cache: 1_000, mapped: 900 })
    await adjust('infinity', 384, 'infinity')
    expect(protectedMib('k3s.service')).toBe(844)
  })

  it('never exceeds the MemoryMin that the user has set', async () => {
    putServer()
    await adjust(500, 0, 600)
    expect(['muster.service', 'k3s.service', ''].map(protectedMib)).toEqual([0, 600, 500])
  })

  it('keeps the protection of the user’s own services effective', async () => {
    putServer()
    putCgroup('postgresql.service', { data: 300, min: 1_000 })
    await adjust(4_000, 384, 1_280)
    expect(['postgresql.service', ''].map(protectedMib)).toEqual([1_000, 1_848])
  })

  it('is not changed if systemd does not answer', async () => {
    putServer()
    await adjust()
    expect(['muster.service', 'k3s.service', ''].map(protectedMib)).toEqual([384, 1_280, 1_664])
  })

  it('skips a service that is not running', async () => {
    putCgroup('', { min: 1_664 })
    putCgroup('muster.service', { data: 100 })
    await adjust(1_664, 384, 1_280)
    expect(existsSync(fileOf('k3s.service', ''))).toBe(false)
    expect(protectedMib('')).toBe(124)
  })

  it('is reported as cache that pods cannot use', async () => {
    expect(await protectedCacheBytes(root)).toBe(0)
    putServer()
    expect((await protectedCacheBytes(root)) / MIB).toBe(1_064)
    await adjust(1_664, 384, 1_280)
    expect((await protectedCacheBytes(root)) / MIB).toBe(248)
  })

  it('is withheld from pods with another 96 MiB, once the pods have a slice that can be limited', async () => {
    putServer()
    await adjust(1_664, 384, 1_280)
    expect((await withheldCacheBytes(root)) / MIB).toBe(248)
    putFile(join(root, 'sys/fs/cgroup/kubepods.slice/memory.max'), 'max\n')
    expect((await withheldCacheBytes(root)) / MIB).toBe(344)
  })
})
