/** Global setup for tests with lab machines. It installs Debian packages and prepares the muster program. */
import { installMissing } from '../../lab/machines/packages.ts'
import { findProgramForAll } from '../../lab/machines/program.ts'

export async function setup(): Promise<void> {
  // test/requirements.ts installs the packages of the quick suite.
  if (process.env.MUSTER_SUITE !== 'quick')
    await installMissing('lab', (line) => process.stderr.write(`${line}\n`))
  await findProgramForAll()
}
