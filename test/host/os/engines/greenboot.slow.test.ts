/** Runs the real OSTree and greenboot from OSTREE_ROOT (see test/README.md). */
import { constants } from 'node:fs'
import { fileIn } from '../../../../lab/machines/real-program.ts'
import { leaveOut } from '../../../left-out.ts'
import { optInstallationTests } from './opt-installation.ts'
import { INSTALL_OSTREE, RealOstree } from './ostree-real.ts'
import { useInstalledSystem } from './real-systemd.ts'

const root = fileIn(process.env, 'OSTREE_ROOT', constants.R_OK)

if (root === null) leaveOut('on the real OSTree and greenboot', 'OSTREE_ROOT')
else optInstallationTests(useInstalledSystem(root, INSTALL_OSTREE, (installer) => new RealOstree(installer)))
