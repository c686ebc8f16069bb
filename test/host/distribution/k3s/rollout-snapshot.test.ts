import { mkdirSync } from 'node:fs'
import { join } from 'node:path'
import { expect, it } from 'vitest'
import { ensureSnapshot } from '../../../../src/host/distribution/k3s/snapshot.ts'
import { SEARCH_PATH } from '../../../../src/host/distribution/kubernetes/paths.ts'
import { readSnapshotName } from '../../../../src/host/distribution/kubernetes/start/last-start.ts'
import { ETCD_SNAPSHOT_TIMEOUT_MS } from '../../../../src/host/distribution/timing.ts'
import { useEmptyDirectory } from '../../../directories.ts'
import { afterTimeout, HANGS, problem, putScript } from '../faults.ts'
import { pathsIn } from './fixtures.ts'

const root = useEmptyDirectory()
const paths = pathsIn(root)
const binary = join(root, 'k3s')
const save = (script: string): Promise<void> =>
  ensureSnapshot('muster-1', putScript(binary, script), paths, SEARCH_PATH)

it.each([
  ['fails', 'echo no leader >&2; exit 1', 'no leader'],
  ['writes no file', '', 'has no snapshot called muster-1'],
])(
  'the snapshot before a rollout counts as taken only after a second attempt if k3s first %s',
  async (_, script, text) => {
    mkdirSync(paths.state)
    await expect(save(script)).rejects.toMatchObject(problem('k3s.snapshot-failed', text))
    expect(readSnapshotName(paths.state)).toBeNull()
    await save(': >"$8/$4-ada-1"')
    expect(readSnapshotName(paths.state)).toBe('muster-1')
  },
)

it('the snapshot before a rollout fails if k3s hangs', async () => {
  const saved = afterTimeout(binary, ETCD_SNAPSHOT_TIMEOUT_MS, () => save(HANGS))
  await expect(saved).rejects.toMatchObject(problem('k3s.snapshot-failed', 'timed out'))
})
