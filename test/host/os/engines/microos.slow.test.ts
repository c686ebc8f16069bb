/** Runs the real transactional-update, snapper, zypper and health-checker from MICROOS_ROOT (see test/README.md). */
import { constants } from 'node:fs'
import { fileIn } from '../../../../lab/machines/real-program.ts'
import { leaveOut } from '../../../left-out.ts'
import { microOsContract } from './microos.ts'
import { INSTALL_MICROOS, RealMicroOs } from './microos-real.ts'
import { optInstallationTests } from './opt-installation.ts'
import { useInstalledSystem } from './real-systemd.ts'

const root = fileIn(process.env, 'MICROOS_ROOT', constants.R_OK)

if (root === null) leaveOut('on the real transactional-update', 'MICROOS_ROOT')
else {
  const start = useInstalledSystem(root, INSTALL_MICROOS, (installer) => new RealMicroOs(installer))
  microOsContract('the real transactional-update', start)
  optInstallationTests(start)
}
