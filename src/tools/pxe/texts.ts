/** Exports the text of the installer scripts in config/installer. */
import { readFileSync } from 'node:fs'
import { join } from 'node:path'

const CONFIG = join(import.meta.dirname, '../../../config/installer')

// scripts/bundle.ts inlines these files when it builds the bundle.
export const INSTALLER = readFileSync(join(CONFIG, 'init.sh'), 'utf8')
export const INSTALLER_GRUB = readFileSync(join(CONFIG, 'grub.cfg'), 'utf8')
