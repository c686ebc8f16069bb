/** Installs the Debian packages that the boot tests need. */
import { installMissing } from '../../lab/machines/packages.ts'

export const setup = (): Promise<void> => installMissing('boot', (line) => process.stderr.write(`${line}\n`))
