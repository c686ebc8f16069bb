// @module-tag git
import { mkdirSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { execaSync } from 'execa'
import { expect, it } from 'vitest'
import { commitOf, debianVersion } from '../../scripts/commit.ts'
import { testDirectory } from '../directories.ts'

function repository() {
  const root = testDirectory()
  const git = (args: readonly string[], env = {}) => execaSync('git', args, { cwd: root, env }).stdout
  git(['init', '--quiet'])
  let edits = 0
  const edit = () => writeFileSync(join(root, 'file'), `${++edits}`)
  const commit = (date: string) => {
    edit()
    git(['add', 'file'])
    const who = ['-c', 'user.name=test', '-c', 'user.email=test@example.org', '-c', 'commit.gpgsign=false']
    git([...who, 'commit', '--quiet', '--message=edit'], { GIT_COMMITTER_DATE: date })
    return debianVersion('0.2.0', commitOf(root))
  }
  return { root, git, edit, commit }
}

it('the Debian package of a later commit has a higher version, even for commits in the same second or in different time zones', {
  tags: ['dpkg'],
}, () => {
  const { commit } = repository()
  const dates = ['2026-12-26T09:00:00+09:00', '2026-12-26T09:00:00+09:00', '2026-12-26T01:00:00Z']
  const versions = ['0.1.0', '0.2.0', ...dates.map(commit), '0.2.1']
  for (const [i, version] of versions.slice(1).entries())
    expect(execaSync('dpkg', ['--compare-versions', versions[i] ?? '', 'lt', version]).exitCode).toBe(0)
})

it('a muster build is labelled with the commit hash of its own checkout, plus ".dirty" if there are uncommitted changes', () => {
  const { root, git, edit, commit } = repository()
  commit('2026-12-26T01:00:00Z')
  const hash = git(['rev-parse', 'HEAD']).slice(0, 8)
  expect(commitOf(root)).toEqual({ name: hash, time: '20261226010000', count: 1 })
  edit()
  expect(commitOf(root)?.name).toBe(`${hash}.dirty`)
  mkdirSync(join(root, 'unpacked'))
  expect(commitOf(join(root, 'unpacked'))).toBeNull()
})
