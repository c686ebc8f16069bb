/** Exports the text of the installer scripts in config/installer. */
import { readFileSync } from 'node:fs'
import { join } from 'node:path'

const CONFIG = join(import.meta.dirname, '../../../config/installer')

// The installer's init script. scripts/bundle.ts replaces the reads in this module with the files' contents.
export const INSTALLER = readFileSync(join(CONFIG, 'init.sh'), 'utf8')
export const INSTALLER_GRUB = readFileSync(join(CONFIG, 'grub.cfg'), 'utf8')
