/** Exports the browser build of Idiomorph. scripts/bundle.ts inlines the text when it builds the bundle. */
import { readFileSync } from 'node:fs'

export const IDIOMORPH = readFileSync(new URL(import.meta.resolve('idiomorph/dist/idiomorph.min.js')), 'utf8')
