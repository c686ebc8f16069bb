/** Builds a substitute for the example till's Python image from this computer's Python, without a registry. */
import { globSync, readFileSync } from 'node:fs'
import { join } from 'node:path'
import { execa } from 'execa'
import { withLibraries, writeImages } from '../kubernetes/images.ts'

export const TILL_EXAMPLE = readFileSync(join(import.meta.dirname, '../../config/examples/till.yaml'), 'utf8')

const PYTHON = '/usr/bin/python3'

export async function writeTillImage(path: string): Promise<void> {
  const script = 'import os, _sqlite3; print(os.path.dirname(os.__file__), getattr(_sqlite3, "__file__", ""))'
  const [library = '', sqlite = ''] = (await execa(PYTHON, ['-I', '-c', script])).stdout.split(' ')

  const modules = globSync(`${library}/{*,{collections,encodings,importlib,re,sqlite3}/*}.py`)
  const programs = await Promise.all([PYTHON, sqlite].filter(Boolean).map(withLibraries))
  const files = [...new Set([...modules, ...programs.flat()])]
  await writeImages(path, [{ names: [/image: (\S+)/.exec(TILL_EXAMPLE)?.[1] ?? ''], files, command: [] }])
}
