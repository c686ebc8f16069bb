/** Set K3OS_ROOT to a root file system with the real k3os program (test/README.md). */
import { fileIn } from '../../../../lab/machines/real-program.ts'
import { leaveOut } from '../../../left-out.ts'
import { k3osCases } from './k3os-cases.ts'
import { RealK3os } from './k3os-real.ts'

const root = fileIn(process.env, 'K3OS_ROOT')
if (root === null) leaveOut('k3OS upgrades work with the real k3os program', 'K3OS_ROOT')
else k3osCases(() => RealK3os.installed(root))
