/**
 * `npm run bench`: measures the figures of docs/performance.md on this machine. A missed target fails nothing:
 * the machine may be slow.
 */

import { cpus, release } from 'node:os'
import { flagsOf, runCommand, UsageError, wholeNumber } from '../sim/campaign/flags.ts'
import { apps, cuts, faults, longhorn, move } from './bench/apps.ts'
import { failover } from './bench/failover.ts'
import { type Figure, formatFigure, isMet, ratio, spread } from './bench/figure.ts'
import { fleet } from './bench/fleet.ts'
import { formation } from './bench/formation.ts'
import { idle } from './bench/idle.ts'
import { k3sFormation } from './bench/k3s.ts'
import { ready } from './bench/ready.ts'
import type { Bench } from './bench/setting.ts'
import { throughput } from './bench/throughput.ts'
import { updates } from './bench/updates.ts'
import { installMissing } from './machines/packages.ts'
import { findProgram } from './machines/program.ts'
import { cleanStale } from './machines/registry.ts'

const BENCHES: Readonly<Record<string, (bench: Bench) => Promise<Figure[]>>> = {
  ready,
  formation,
  failover,
  idle,
  throughput,
  fleet,
  k3s: k3sFormation,
  apps,
  cuts,
  faults,
  move,
  longhorn,
  updates,
}
/** These run only if named: `updates` builds Debian twice, and `cuts` is part of `apps`. */
const BY_NAME: ReadonlySet<string> = new Set(['cuts', 'updates'])

const NAMES = Object.keys(BENCHES).join(', ')
const USAGE = `usage: npm run bench -- [--only NAME] [--runs R] [--json]

  --only NAME   one of ${NAMES}; may be given more than once
  --runs R      runs of each, 1 to 100 (default 3; some take at least 5)
  --json        one JSON document on standard output

K3S_BIN=/path/to/k3s, or K0S_BIN with K0S_IMAGES, puts the real program under \`k3s\`.
\`apps\`, \`faults\` and \`move\` need K3S_BIN, and the release's archive of images in K3S_IMAGES. With
CloudNativePG's images there, and its packed chart in CNPG_CHART, \`apps\` measures PostgreSQL too.
\`longhorn\` needs its images there, and LONGHORN_CHART.`

interface Options extends Omit<Bench, 'program' | 'say'> {
  readonly only: readonly string[]
  readonly json: boolean
}

function parseOptions(args: readonly string[]): Options {
  const values = flagsOf(args, {
    only: { type: 'string', multiple: true },
    runs: { type: 'string', default: '3' },
    json: { type: 'boolean', default: false },
  })
  const only = values.only ?? Object.keys(BENCHES).filter((name) => !BY_NAME.has(name))
  const unknown = only.find((name) => !Object.hasOwn(BENCHES, name))
  if (unknown !== undefined) throw new UsageError(`--only ${unknown}: known are ${NAMES}`)
  return {
    only,
    runs: wholeNumber('runs', values.runs, 1, 100),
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
