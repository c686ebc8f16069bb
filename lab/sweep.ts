/** `npm run lab -- sweep` cuts the power of k3s clusters at seeded moments, and checks that they recover unaided. */
import { randomInt } from 'node:crypto'
import { mkdirSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { runCommand } from '../sim/campaign/flags.ts'
import { randomFrom } from '../sim/engine/random.ts'
import { errorText } from '../src/core/base/error-text.ts'
import { withKubelets } from './k3s/provision.ts'
import type { LabHost } from './machines/host.ts'
import { createLab, STATE_PATH } from './machines/lab.ts'
import { installMissing } from './machines/packages.ts'
import { findProgram } from './machines/program.ts'
import { cleanStale } from './machines/registry.ts'
import { Lifecycle } from './sweep/lifecycle.ts'
import { parseOptions, USAGE } from './sweep/options.ts'
import { type Cut, drawCuts, type Phase } from './sweep/plan.ts'
import { Site } from './sweep/site.ts'

/** The approximate duration of one stage of the k3s startup. */
const STAGE_MS = { fake: 1_000, real: 5_000 } as const

const log = (line: string): void => console.log(`${process.uptime().toFixed(0).padStart(5)} s  ${line}`)

async function main(args: readonly string[]): Promise<number> {
  const { seed, sizes, phases, timeoutMs, logs, real } = parseOptions(
    args,
    process.env,
    randomInt(1, 1_000_000),
  )
  cleanStale('sweep')
  await installMissing('lab', log)
  if (real !== null) await installMissing('pods', log)
  const program = await findProgram()
  const completed: Phase[] = []
  const onCut = ({ phase }: Cut, where: string): void =>
    log(`cut ${completed.push(phase)}, ${phase}: ${where}`)

  for (const [index, hosts] of sizes.entries()) {
    // Each cluster has its own seed, so that it can be rerun alone.
    const own = seed + index
    log(`--seed ${own} --nodes ${hosts}, on ${real?.first ?? 'the fake k3s'}`)
    const cuts = drawCuts(randomFrom(own, 'cuts'), hosts, STAGE_MS[real === null ? 'fake' : 'real']).filter(
      ({ step, phase }) => phases.includes(phase) && (step === 'form' || phases.includes(step)),
    )
    const lab = await createLab({
      name: 'sweep',
      hosts,
      config: '',
      program,
      ownDirectories: ['/etc', '/var/lib', '/var/log'],
      ...(real && withKubelets(real.first)),
    })
    try {
      if (!lab.losesUnsynced) throw new Error('a true power cut needs loop devices')
      await new Lifecycle(await Site.prepare(lab, program, real), { cuts, timeoutMs, onCut, log }).run()
    } catch (error) {
      for (const host of lab.hosts.slice(0, hosts)) await show(host, logs)
      log(`FAILED after cut ${completed.length} (--seed ${own} --nodes ${hosts}): ${errorText(error)}`)
      return 1
    } finally {
      await lab.destroy()
    }
  }
  const counts = phases.map((phase) => `${phase} ${completed.filter((each) => each === phase).length}`)
  log(`all ${completed.length} cuts passed: ${counts.join(', ')}`)
  return 0
}

/** Prints diagnostics for a host. */
async function show(host: LabHost, logs: string | null): Promise<void> {
  const textOf = (output: Promise<{ stdout: string }>) => output.then(({ stdout }) => stdout, errorText)
  const k3s = await textOf(host.exec(['cat', `${STATE_PATH}/k3s/k3s.log`]))
  console.log(
    [`--- ${host.name}`, await textOf(host.muster(['status'])), ...k3s.split('\n').slice(-5)].join('\n'),
  )
  if (logs === null) return
  mkdirSync(logs, { recursive: true })
  writeFileSync(join(logs, `${host.name}.log`), host.log())
  writeFileSync(join(logs, `${host.name}.k3s.log`), k3s)
}

process.exitCode = await runCommand(USAGE, main)
