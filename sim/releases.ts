/** The cores that a machine can run: this one, and that of the previous release from the repository's history. */
import { execFileSync } from 'node:child_process'
import { mkdtempSync, rmSync, symlinkSync, writeFileSync } from 'node:fs'
import { createRequire } from 'node:module'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { LEVEL } from '../src/core/base/levels.ts'
import { nextDeadline, start, step } from '../src/core/node.ts'
import { settingsAt } from '../src/core/old-formats/settings.ts'
import { messageSchema } from '../src/core/protocol.ts'
import { durableSchema } from '../src/core/state.ts'
import { statusOf } from '../src/core/status/report.ts'

export const PREVIOUS_COMMIT = '741021ba'
const PREVIOUS_LEVEL = 15

export const PRESENT = { level: LEVEL, start, step, nextDeadline, statusOf, messageSchema, durableSchema }
/** The previous one has the present types only as far as the simulator looks. */
export type Core = typeof PRESENT

let previous: Core | null = null

export function previousCore(): Core {
  previous ??= load()
  return previous
}

function load(): Core {
  const root = join(import.meta.dirname, '..')
  const directory = mkdtempSync(join(tmpdir(), 'muster-previous-'))
  try {
    const input = execFileSync('git', ['archive', `${PREVIOUS_COMMIT}:src/core`], {
      cwd: root,
      maxBuffer: 2 ** 26,
    })
    execFileSync('tar', ['-x', '-C', directory], { input })
    writeFileSync(join(directory, 'package.json'), '{"type": "module"}')
    symlinkSync(join(root, 'node_modules'), join(directory, 'node_modules'))
    const modules = ['node', 'protocol', 'state', 'status/report'].map((name) =>
      createRequire(import.meta.url)(join(directory, `${name}.ts`)),
    )
    const core: Core = Object.assign({}, ...modules)
    return {
      ...core,
      level: PREVIOUS_LEVEL,
      // Its own host reads the configuration into that form.
      start: (crypto, now, { settings, ...given }) =>
        core.start(crypto, now, {
          ...given,
          settings: { ...settings, cluster: settingsAt(PREVIOUS_LEVEL, settings.cluster) },
        }),
    }
  } finally {
    rmSync(directory, { recursive: true })
  }
}
