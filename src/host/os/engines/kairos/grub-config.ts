/** Exports the text of config/grub.cfg. scripts/bundle.ts inlines the text when it builds the bundle. */
import { readFileSync } from 'node:fs'
import { join } from 'node:path'

export const GRUB_CONFIG = readFileSync(join(import.meta.dirname, '../../../../../config/grub.cfg'), 'utf8')
