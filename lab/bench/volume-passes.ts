/**
 * Measures the passes from a volume with many files to its standby: `node lab/bench/volume-passes.ts FILES [CHECKOUT…]`,
 * as root. Each checkout is measured in its own process, which is both the primary and the standby.
 */
import { readFileSync, writeFileSync } from 'node:fs'
import { resolve } from 'node:path'
import { monitorEventLoopDelay } from 'node:perf_hooks'
import { setTimeout as sleep } from 'node:timers/promises'
import { execa } from 'execa'
import type * as StandbyRigModule from '../volumes/standby-rig.ts'

/** 0.10.0 copies a file again until it is three seconds old, which would count against the next pass. */
const SETTLE_MS = 3_500

const readNumber = (file: string, pattern: RegExp): number =>
  Number(pattern.exec(readFileSync(file, 'utf8'))?.[1])
const sentBytes = (): number => readNumber('/proc/self/net/dev', /lo:\s*(\d+)/)

/** The CPU time of this process and of its finished children. */
function cpuSeconds(): number {
  const fields = readFileSync('/proc/self/stat', 'utf8').split(') ')[1]?.split(' ') ?? []
  return fields.slice(11, 15).reduce((sum, ticks) => sum + Number(ticks) / 100, 0)
}

async function measureCheckout(checkout: string, files: number): Promise<void> {
  const { createStandbyRig }: typeof StandbyRigModule = await import(`${checkout}/lab/volumes/standby-rig.ts`)
  await using rig = await createStandbyRig({ size: '16G' })
  rig.pod('until [ -e ../run/busy ]; do sleep 0.5; done; while sleep 0.1; do echo line >>log; done')

  async function measure(title: string, script: string): Promise<void> {
    await rig.sh(script, rig.path)
    await sleep(SETTLE_MS)
    writeFileSync('/proc/self/clear_refs', '5')
    const [cpuBefore, sentBefore] = [cpuSeconds(), sentBytes()]
    let primaryCpu: number | undefined
    rig.link = (_, deliver) => {
      primaryCpu ??= cpuSeconds() - cpuBefore
      return deliver()
    }

    const delays = monitorEventLoopDelay()
    delays.enable()
    const { pausedMs } = await rig.pass()
    delays.disable()
    const figures = [
      `CPU until the upload ${primaryCpu?.toFixed(2)} s`,
      `in all ${(cpuSeconds() - cpuBefore).toFixed(2)} s`,
      `pause ${pausedMs} ms`,
      `event loop ${Math.round(delays.max / 1e6)} ms`,
      `peak ${readNumber('/proc/self/status', /VmHWM:\s*(\d+)/) >> 10} MiB`,
      `sent ${((sentBytes() - sentBefore) / 1024 ** 2).toFixed(1)} MiB`,
    ]
    process.stdout.write(`  ${title.padEnd(18)}${figures.join(', ')}\n`)
  }

  await measure(
    'first copy',
    `for user in $(seq ${Math.ceil(files / 1_000)}); do mkdir -p user$user/cur
      for mail in {1000..1999}; do echo $mail >user$user/cur/170000$mail.M$user.P4711.mail,S=1482:2,S; done
    done; sync -f .`,
  )
  await measure('idle', '')
  for (const number of [1, 2, 3]) await measure('one new file', `echo hello >user1/cur/new${number}`)
  await measure('sparse 1 GiB', 'head -c 1M /dev/urandom >image; truncate -s 1G image')
  for (const _ of [1, 2]) await measure('one busy file', `touch ${rig.scratch}/run/busy`)
}

const [files = '100000', ...checkouts] = process.argv.slice(2)
if (process.env.MEASURED_CHECKOUT === undefined) {
  for (const checkout of checkouts.length > 0 ? checkouts : ['.']) {
    process.stdout.write(`${checkout}, ${files} files\n`)
    const node = [
      process.execPath,
      '--max-semi-space-size=2',
      '--v8-pool-size=1',
      import.meta.filename,
      files,
    ]
    await execa(
      'unshare',
      ['--net', '--mount', 'sh', '-c', 'ip link set lo up && exec "$@"', 'sh', ...node],
      {
        env: { MEASURED_CHECKOUT: resolve(checkout) },
        stdio: 'inherit',
      },
    )
  }
} else {
  await measureCheckout(process.env.MEASURED_CHECKOUT, Number(files))
}
