/** Global setup: installs Debian's packages, builds the daemon, and prints which k3s and k0s are tested. */
import { installMissing } from '../../lab/machines/packages.ts'
import { findProgramForAll } from '../../lab/machines/program.ts'
import { testedK0s as k0s } from '../k0s/tested-program.ts'
import { testedK3s } from './tested-program.ts'

export async function setup(): Promise<void> {
  const log = (line: string) => process.stderr.write(`${line}\n`)
  await installMissing('lab', log)
  if (testedK3s.has.includes('containerd')) await installMissing('pods', log)
  await findProgramForAll()
  for (const [name, { binary }] of [['k3s', testedK3s] as const, ['k0s', k0s] as const]) {
    const variable = `${name.toUpperCase()}_BIN`
    process.stderr.write(
      binary === null
        ? `the real ${name} was not run: this is the fake (${variable}=/path/to/${name} runs the suite on the real one)\n`
        : `${name} is ${binary}\n`,
    )
  }
}
