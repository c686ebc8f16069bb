/** Measures a daemon's first start and the CPU time of common commands, alternating with the previous release. */

import { type LabHost, outputOf } from '../machines/host.ts'
import type { Lab } from '../machines/lab.ts'
import type { MusterProgram } from '../machines/program.ts'
import { installRelease } from '../machines/released.ts'
import { until } from '../machines/until.ts'
import { type Figure, figureOf, spread } from './figure.ts'
import { type Bench, startAll, untilReady, withLab, withPreviousRelease } from './setting.ts'

export const ready = (bench: Bench): Promise<Figure[]> =>
  withPreviousRelease((program) =>
    withLab(bench, 3, 'none', async (setting) => {
      const { lab } = setting
      const [host] = lab.hosts
      if (host === undefined) throw new Error('a host is needed')
      const current = host.program
      const previous = installRelease(lab, { program })
      const figures: Figure[] = []
      const compare = async (
        name: string,
        measure: (program: MusterProgram) => Promise<number>,
        target: (previousMs: number) => number,
      ): Promise<void> => {
        bench.say(name)
        const [before, now]: [number[], number[]] = [[], []]
        while (now.length < Math.max(5, bench.runs)) {
          before.push(await measure(previous))
          now.push(await measure(current))
        }
        figures.push(figureOf(`${name}, previous release`, 'ms', before))
        figures.push(figureOf(name, 'ms', now, target(spread(before).median)))
      }

      await compare(
        'first start to the first status',
        (each) => firstStartMs(lab, host, each),
        () => 1_000,
      )
      await startAll(setting)
      await untilReady(setting)
      setting.watch.stop()
      for (const command of ['status', 'version', 'help'])
        await compare(
          `CPU time of muster ${command}`,
          ({ argv }) => cpuMs(host, [...argv, command]),
          (ms) => ms * 1.1,
        )
      return figures
    }),
  )

/** Neither a command nor an image's first boot has a cache from an earlier run. */
const AS_INSTALLED = { env: { NODE_DISABLE_COMPILE_CACHE: '1' } }

async function firstStartMs(lab: Lab, host: LabHost, program: MusterProgram): Promise<number> {
  host.install(program)
  const at = performance.now()
  await host.startDaemon(AS_INSTALLED)
  await until('an answer', () => host.status(), { everyMs: 10 })
  const ms = performance.now() - at
  await lab.powerOff(host)
  lab.wipe(host)
  await lab.powerOn(host)
  return ms
}

async function cpuMs(host: LabHost, argv: readonly string[]): Promise<number> {
  const timed = 'TIMEFORMAT="%U %S"; { time "$@" >/dev/null; } 2>&1'
  const seconds = await outputOf(host.exec(['bash', '-c', timed, 'time', ...argv], AS_INSTALLED))
  return seconds.split(' ').reduce((sum, each) => sum + 1_000 * Number(each), 0)
}
