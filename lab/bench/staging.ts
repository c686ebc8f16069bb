/**
 * Staging an image with the built-in engine, compared with `cp` and fsync of the same bytes. Staging writes
 * two images, the running one to passive and then the new one, so `cp` copies two as well.
 */
import { randomFillSync } from 'node:crypto'
import { closeSync, mkdirSync, openSync, rmSync, statSync, writeFileSync, writeSync } from 'node:fs'
import { mkdtemp, rm } from 'node:fs/promises'
import { dirname, join } from 'node:path'
import { execa } from 'execa'
import { sha256Of } from '../../src/host/base/files/checksum.ts'
import { KairosEngine } from '../../src/host/os/engines/kairos/engine.ts'
import { formatEnvBlock } from '../../src/host/os/engines/kairos/grub-env.ts'
import { LABELS, layoutOf } from '../../src/host/os/engines/kairos/layout.ts'
import { slotDisk } from '../../src/host/os/engines/kairos/slot-disk.ts'
import type { Figure } from './figure.ts'
import type { Bench } from './setting.ts'
import { onSlowDisk } from './slow-disk.ts'

const MIB = 1024 * 1024
const IMAGE_MIB = 256
const RUNS_LEAST = 3
/** Flash of a small machine, or half the speed of a SATA disk. */
const DISK_MEGABYTES = 200

export async function staging(bench: Bench): Promise<Figure[]> {
  const directory = await mkdtemp('/var/tmp/muster-bench-staging-')
  try {
    const running = await makeImage(directory, 'running')
    const image = await makeImage(directory, 'next')
    const digest = await sha256Of(image)
    const runs: { readonly staged: number; readonly copied: number }[] = []
    const measure = async (): Promise<void> => {
      for (let run = 1; run <= Math.max(RUNS_LEAST, bench.runs); run++) {
        bench.say(`staging ${IMAGE_MIB} MiB, run ${run}`)
        const isFirst = run % 2 === 1
        const before = isFirst ? await stage(directory, running, image, digest) : 0
        const copied = await copy(directory, running, image)
        const staged = isFirst ? before : await stage(directory, running, image, digest)
        runs.push({ staged, copied })
      }
    }
    const isSlow = await onSlowDisk(directory, DISK_MEGABYTES * 1e6, measure)
    const disk = isSlow ? `a disk of ${DISK_MEGABYTES} MB/s` : 'this disk as it is'
    return [
      {
        name: `staging ${IMAGE_MIB} MiB, ${disk}: speed over cp, fsync`,
        unit: '×',
        samples: runs.map(({ staged, copied }) => copied / staged),
        target: { bound: 'at-least', value: 0.7 },
      },
      {
        name: `staging ${IMAGE_MIB} MiB, and a copy of what runs`,
        unit: 's',
        samples: runs.map(({ staged }) => staged),
        target: null,
      },
    ]
  } finally {
    await rm(directory, { recursive: true, force: true })
  }
}

/** @returns seconds */
async function stage(directory: string, running: string, image: string, digest: string): Promise<number> {
  const root = join(directory, 'machine')
  rmSync(root, { recursive: true, force: true })
  const paths = { state: join(root, 'state'), oem: join(root, 'oem'), recovery: join(root, 'recovery') }
  const layout = layoutOf(paths)
  for (const path of [dirname(layout.active), dirname(layout.record), paths.oem])
    mkdirSync(path, { recursive: true })
  await execa('cp', [running, layout.active])
  await execa('tune2fs', ['-L', LABELS.active, layout.active])
  await execa('mke2fs', ['-q', '-t', 'ext2', '-L', LABELS.passive, layout.passive, '1m'])
  for (const path of [layout.grubenv, layout.assessment]) writeFileSync(path, formatEnvBlock(new Map()))
  await execa('sync', ['-f', root])
  const engine = new KairosEngine({
    layout,
    disk: slotDisk({ mountPoint: paths.state, oemPoint: paths.oem, recoveryPoint: paths.recovery }),
    booted: async () => ({ slot: 'active', isAfterFailure: false, bootId: 'bench' }),
  })
  await engine.begin()
  const start = performance.now()
  await engine.stage({ path: image, digest, size: statSync(image).size, version: 'next', ref: null })
  return (performance.now() - start) / 1_000
}

/** As many bytes as staging. @returns seconds */
async function copy(directory: string, running: string, image: string): Promise<number> {
  const targets = [join(directory, 'copy-1'), join(directory, 'copy-2')]
  for (const target of targets) rmSync(target, { force: true })
  await execa('sync', ['-f', directory])
  const start = performance.now()
  for (const [i, source] of [running, image].entries()) {
    const target = targets[i] ?? ''
    await execa('cp', ['--reflink=never', '--sparse=never', source, target])
    await execa('sync', [target])
  }
  return (performance.now() - start) / 1_000
}

/** Full of incompressible data. */
async function makeImage(directory: string, name: string): Promise<string> {
  const root = join(directory, `${name}-root`)
  mkdirSync(root)
  const file = openSync(join(root, 'content'), 'w')
  const block = Buffer.alloc(MIB)
  for (let written = 0; written < IMAGE_MIB * 0.9; written++) writeSync(file, randomFillSync(block))
  closeSync(file)
  const path = join(directory, `${name}.img`)
  await execa('mke2fs', ['-q', '-t', 'ext2', '-d', root, path, `${IMAGE_MIB}m`])
  rmSync(root, { recursive: true })
  return path
}
