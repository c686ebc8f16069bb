/** config/installer, for machines that install themselves. */
import { readFileSync } from 'node:fs'
import { join } from 'node:path'

const CONFIG = join(import.meta.dirname, '../../../config/installer')

// The bundle has the texts themselves (scripts/bundle.ts).
export const INSTALLER = readFileSync(join(CONFIG, 'init.sh'), 'utf8')
export const INSTALLER_GRUB = readFileSync(join(CONFIG, 'grub.cfg'), 'utf8')
