/** Loads the cores that a simulated machine can run: the current core, and the previous release from the Git history. */
import { execFileSync } from 'node:child_process'
import { mkdtempSync, readFileSync, rmSync, symlinkSync, writeFileSync } from 'node:fs'
import { createRequire } from 'node:module'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { FIRST_LEVEL, MAX_FORMAT_LEVEL } from '../../src/core/base/levels.ts'
import { isAlive } from '../../src/core/consensus/heartbeats.ts'
import { nextDeadline, start, step } from '../../src/core/node.ts'
import { messageSchema } from '../../src/core/protocol.ts'
import { durableSchema } from '../../src/core/state.ts'
import { statusOf } from '../../src/core/status/report.ts'

/** 0.10.0, the latest release. */
export const PREVIOUS_COMMIT = '697caf3a4'

interface Patch {
  readonly file: string
  readonly from: string
  readonly to: string
}

interface Variant {
  /** The highest format level that the core supports. */
  readonly level: number
  readonly patches?: readonly Patch[]
}

const withLevel = (constant: string, level: number): Patch => ({
  file: 'base/levels.ts',
  from: `${constant} = 19`,
  to: `${constant} = ${level}`,
})

/** A cluster of the first level has no log entry that sets its level. */
const WITHOUT_LEVEL_ENTRY: Patch = { file: 'consensus/roles.ts', from: 'if (isFirstEntry)', to: 'if (false)' }

/** The previous release in a cluster that an older release formed at `level`, and that nobody has raised. */
const formingAt = (level: number): Variant => ({
  level: 19,
  patches: [withLevel('BASE_FORMAT_LEVEL', level), ...(level === FIRST_LEVEL ? [WITHOUT_LEVEL_ENTRY] : [])],
})

export const RELEASES = {
  previous: { level: 19 },
  'level-15': formingAt(15),
  'level-16': formingAt(16),
  'level-17': formingAt(17),
  'level-18': formingAt(18),
  /** Stands for a release that is no longer supported. */
  'too-old': {
    level: 18,
    patches: [withLevel('MAX_FORMAT_LEVEL', 18), withLevel('BASE_FORMAT_LEVEL', 18)],
  },
} as const satisfies Record<string, Variant>
export type Release = keyof typeof RELEASES

export const CURRENT_CORE = {
  level: MAX_FORMAT_LEVEL,
  start,
  step,
  nextDeadline,
  statusOf,
  isAlive,
  messageSchema,
  durableSchema,
}
/** An earlier core matches these types only in the parts that the simulator uses. */
export type Core = typeof CURRENT_CORE

const loaded: Partial<Record<Release, Core>> = {}

export function coreOf(release: Release | 'present'): Core {
  if (release === 'present') return CURRENT_CORE
  loaded[release] ??= load(RELEASES[release])
  return loaded[release]
}

function load({ level, patches = [] }: Variant): Core {
  const root = join(import.meta.dirname, '../..')
  const directory = mkdtempSync(join(tmpdir(), 'muster-previous-'))
  try {
    const input = execFileSync('git', ['archive', `${PREVIOUS_COMMIT}:src/core`], {
      cwd: root,
      maxBuffer: 2 ** 26,
    })
    execFileSync('tar', ['-x', '-C', directory], { input })
    writeFileSync(join(directory, 'package.json'), '{"type": "module"}')
    symlinkSync(join(root, 'node_modules'), join(directory, 'node_modules'))

    for (const patch of patches) {
      const path = join(directory, patch.file)
      const source = readFileSync(path, 'utf8')
      if (!source.includes(patch.from)) throw new Error(`${patch.file} lacks "${patch.from}"`)
      writeFileSync(path, source.replace(patch.from, patch.to))
    }

    const modules = ['node', 'protocol', 'state', 'status/report', 'consensus/heartbeats'].map((name) =>
      createRequire(import.meta.url)(join(directory, `${name}.ts`)),
    )
    return Object.assign({}, ...modules, { level })
  } finally {
    rmSync(directory, { recursive: true })
  }
}
