/**
 * `npm run bench`: measures the figures of docs/performance.md on this machine. A missed target fails nothing:
 * the machine may be slow.
 */

import { cpus, release } from 'node:os'
import { flagsOf, runCommand, UsageError, wholeNumber } from '../sim/campaign/flags.ts'
import { cutsInARow } from './bench/apps/cuts-in-a-row.ts'
import { saveAndMove } from './bench/apps/move.ts'
import { type RealParts, realParts, type Shop, withShop } from './bench/apps/shop.ts'
import { shortFaults } from './bench/apps/short-faults.ts'
import { failover } from './bench/failover.ts'
import { type Figure, formatFigure, isMet, ratio, spread } from './bench/figure.ts'
import { fleet } from './bench/fleet.ts'
import { formation } from './bench/formation.ts'
import { hundredMachines } from './bench/hundred.ts'
import { idle } from './bench/idle.ts'
import { k3sFormation } from './bench/k3s.ts'
import { ready } from './bench/ready.ts'
import type { Bench } from './bench/setting.ts'
import { soak } from './bench/soak.ts'
import { thirtyMachines } from './bench/thirty.ts'
import { updates } from './bench/updates.ts'
import { volumeFailover } from './bench/volume-failover.ts'
import { installMissing } from './machines/packages.ts'
import { findProgram } from './machines/program.ts'
import { cleanStale } from './machines/registry.ts'

type Measure = (bench: Bench) => Promise<Figure[]>

const withRealK3s =
  (measure: (bench: Bench, parts: RealParts) => Promise<Figure[]>): Measure =>
  async (bench) => {
    const parts = realParts(process.env)
    if (parts === null) {
      bench.say('skipped, because it needs K3S_BIN and K3S_IMAGES')
      return []
    }
    await installMissing('pods', bench.say)
    return await measure(bench, parts)
  }

const inShop = (measure: (shop: Shop, bench: Bench) => Promise<Figure[]>): Measure =>
  withRealK3s((bench, parts) => withShop(bench, parts, (shop) => measure(shop, bench)))

const BENCHES: Readonly<Record<string, Measure>> = {
  ready,
  formation,
  failover,
  idle: withRealK3s(idle),
  k3s: (bench) => k3sFormation({ ...bench, runs: Math.ceil(bench.runs / 3) }),
  apps: inShop(async (shop, { runs, say }) => {
    await shop.open()
    return [
      ...(await cutsInARow(shop, runs, say)),
      ...(await shortFaults(shop, say)),
      ...(await saveAndMove(shop, say)),
    ]
  }),
  'volume-failover': withRealK3s(volumeFailover),
  thirty: thirtyMachines,
  hundred: hundredMachines,
  fleet,
  updates,
  soak: inShop(soak),
}

const NAMES = Object.keys(BENCHES).join(', ')
const USAGE = `usage: npm run bench -- [--only NAME] [--runs R] [--idle-seconds S] [--soak-minutes M] [--json]

  --only NAME        one of ${NAMES};
                     may be repeated (default: all but soak)
  --runs R           runs of each, 1 to 100 (default 3; ready takes at least 5, and k3s a third)
  --idle-seconds S   the length of each idle measurement (default 60)
  --soak-minutes M   the length of the soak (default 120)
  --json             one JSON document on standard output

K3S_BIN=/path/to/k3s, or K0S_BIN with K0S_IMAGES, puts the real program under \`k3s\`.
idle, apps, volume-failover and soak need K3S_BIN, and the release's archive of images in K3S_IMAGES.`

interface Options extends Omit<Bench, 'program' | 'say'> {
  readonly only: readonly string[]
  readonly json: boolean
}

function parseOptions(args: readonly string[]): Options {
  const values = flagsOf(args, {
    only: { type: 'string', multiple: true },
    runs: { type: 'string', default: '3' },
    'idle-seconds': { type: 'string', default: '60' },
    'soak-minutes': { type: 'string', default: '120' },
    json: { type: 'boolean', default: false },
  })
  const only = values.only ?? Object.keys(BENCHES).filter((name) => name !== 'soak')
  const unknown = only.find((name) => !Object.hasOwn(BENCHES, name))
  if (unknown !== undefined) throw new UsageError(`--only ${unknown}: known are ${NAMES}`)
  return {
    only,
    runs: wholeNumber('runs', values.runs, 1, 100),
    idleSeconds: wholeNumber('idle-seconds', values['idle-seconds'], 1, 3_600),
    soakMinutes: wholeNumber('soak-minutes', values['soak-minutes'], 1, 10_000),
    json: values.json,
  }
}

function machineLine(): string {
  const all = cpus()
  return `${all[0]?.model.trim() ?? 'unknown CPU'}, ${all.length} cores, Linux ${release()}, Node ${process.version}`
}

async function main(args: readonly string[]): Promise<number> {
  const options = parseOptions(args)
  const say = (line: string): void => {
    process.stderr.write(`${line}\n`)
  }
  if (process.getuid?.() !== 0) {
    say('the benchmark makes network namespaces: run it as root')
    return 1
  }
  await installMissing('bench', say)
  cleanStale('bench')
  const machine = machineLine()
  if (!options.json) process.stdout.write(`${machine}\nmin / median / max\n`)
  const program = await findProgram()
  const figures: Figure[] = []
  for (const name of options.only) {
    say(`${name}, after ${Math.round(performance.now() / 1_000)} s`)
    const measured = await BENCHES[name]?.({ ...options, program, say })
    for (const figure of measured ?? []) {
      figures.push(figure)
      if (!options.json) process.stdout.write(`${formatFigure(figure)}\n`)
    }
  }
  if (options.json) {
    const rows = figures.map((figure) => ({
      ...figure,
      ...spread(figure.samples),
      ratio: ratio(figure),
      met: isMet(figure),
    }))
    process.stdout.write(`${JSON.stringify({ machine, figures: rows }, null, 2)}\n`)
  }
  return 0
}

process.exitCode = await runCommand(USAGE, main)
