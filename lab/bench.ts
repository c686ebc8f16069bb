/**
 * `npm run bench`: measures the figures of docs/figures.md on this machine. A missed target fails nothing:
 * the machine may be slow.
 */
import { cpus, release } from 'node:os'
import { flagsOf, runCommand, UsageError, wholeNumber } from '../sim/campaign/flags.ts'
import { apps, cuts, faults, longhorn, move } from './bench/apps.ts'
import { crowd } from './bench/crowd.ts'
import { failover } from './bench/failover.ts'
import { type Figure, formatFigure, isMet, ratio, spread } from './bench/figure.ts'
import { formation, formationOfTen } from './bench/formation.ts'
import { idle } from './bench/idle.ts'
import { IMAGE_MEBIBYTES, images, LINK_MEGABITS } from './bench/images.ts'
import { k3sEgress, k3sFormation, k3sReplacement } from './bench/k3s.ts'
import { paths } from './bench/paths.ts'
import { pods } from './bench/pods.ts'
import { previousRelease } from './bench/previous-release.ts'
import { ready } from './bench/ready.ts'
import { recovery } from './bench/recovery.ts'
import { remote } from './bench/remote.ts'
import type { Bench } from './bench/setting.ts'
import { staging } from './bench/staging.ts'
import { throughput } from './bench/throughput.ts'
import { updates } from './bench/updates.ts'
import { volumes } from './bench/volumes.ts'
import { installMissing } from './machines/packages.ts'
import { findProgram } from './machines/program.ts'
import { cleanStale } from './machines/registry.ts'

const BENCHES: Readonly<Record<string, (bench: Bench) => Promise<Figure[]>>> = {
  ready,
  formation,
  ten: formationOfTen,
  failover,
  idle,
  release: previousRelease,
  throughput,
  paths,
  remote,
  k3s: k3sFormation,
  replacement: k3sReplacement,
  egress: k3sEgress,
  images,
  staging,
  pods,
  apps,
  cuts,
  faults,
  move,
  longhorn,
  recovery,
  volumes,
  updates,
  crowd,
}
/** Only run by name: a hundred daemons keep both cores busy for minutes, the volumes need 35 GB of disk, and the updates build Debian twice. `cuts` is part of `apps`. */
const BY_NAME: ReadonlySet<string> = new Set(['crowd', 'cuts', 'volumes', 'updates'])

const NAMES = Object.keys(BENCHES).join(', ')
const USAGE = `usage: npm run bench -- [--only NAME] [--runs R] [--image MIB] [--link MBIT] [--machines N] [--json]

  --only NAME   one of ${NAMES}; may be given more than once
  --runs R      runs of each, 1 to 100 (default 3; some take at least 5)
  --image MIB   size of the images of \`images\`, 32 to 1024 (default ${IMAGE_MEBIBYTES})
  --link MBIT   its links, 1 to 1000 Mbit/s (default ${LINK_MEGABITS})
  --machines N  machines of \`crowd\`, 4 to 250 (default 20); it runs by its name only
  --json        one JSON document on standard output

K3S_BIN=/path/to/k3s, or K0S_BIN with K0S_IMAGES, puts the real program under \`k3s\`, and \`pods\` needs it.
\`apps\`, \`faults\` and \`move\` need K3S_BIN, and the release's archive of images in K3S_IMAGES. With
CloudNativePG's images there, and its packed chart in CNPG_CHART, \`apps\` measures PostgreSQL too.
\`longhorn\` needs its images there, and LONGHORN_CHART.
\`recovery\` needs K3S_BIN, K3S_IMAGES, SeaweedFS in WEED_BIN, and HELM_BIN.
EDGEVPN_BIN=/path/to/edgevpn measures that program too, beside \`idle\` and \`throughput\`.`

interface Options extends Omit<Bench, 'program' | 'say'> {
  readonly only: readonly string[]
  readonly json: boolean
}

function parseOptions(args: readonly string[]): Options {
  const values = flagsOf(args, {
    only: { type: 'string', multiple: true },
    runs: { type: 'string', default: '3' },
    image: { type: 'string', default: String(IMAGE_MEBIBYTES) },
    link: { type: 'string', default: String(LINK_MEGABITS) },
    machines: { type: 'string', default: '20' },
    json: { type: 'boolean', default: false },
  })
  const only = values.only ?? Object.keys(BENCHES).filter((name) => !BY_NAME.has(name))
  const unknown = only.find((name) => !Object.hasOwn(BENCHES, name))
  if (unknown !== undefined) throw new UsageError(`--only ${unknown}: known are ${NAMES}`)
  return {
    only,
    runs: wholeNumber('runs', values.runs, 1, 100),
    imageMebibytes: wholeNumber('image', values.image, 32, 1_024),
    linkMegabits: wholeNumber('link', values.link, 1, 1_000),
    machines: wholeNumber('machines', values.machines, 4, 250),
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
