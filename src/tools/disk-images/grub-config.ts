/** config/grub.cfg; in the bundle, its text replaces this file (scripts/bundle.ts). */
import { readFileSync } from 'node:fs'
import { join } from 'node:path'

export const GRUB_CONFIG = readFileSync(join(import.meta.dirname, '../../../config/grub.cfg'), 'utf8')
