/** Set FLATCAR_ROOT to a root file system with Flatcar's real update programs (test/README.md). */
import { fileIn } from '../../../../lab/machines/real-program.ts'
import { leaveOut } from '../../../left-out.ts'
import { flatcarCases } from './flatcar-cases.ts'
import { RealFlatcar } from './flatcar-real.ts'

const root = fileIn(process.env, 'FLATCAR_ROOT')
if (root === null)
  leaveOut('Flatcar upgrades work with the real update_engine and flatcar-update', 'FLATCAR_ROOT')
else flatcarCases(() => RealFlatcar.installed(root))
