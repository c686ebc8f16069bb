/** Runs .ci/run with small stage lists in an empty project. */
import { cpSync, mkdirSync, symlinkSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { execa } from 'execa'
import { expect, it } from 'vitest'
import { testDirectory } from '../directories.ts'

const CI = join(import.meta.dirname, '../../.ci')

function run(stages: string, ...args: string[]) {
  const root = testDirectory()
  cpSync(CI, join(root, '.ci'), { recursive: true })
  writeFileSync(join(root, '.ci/stages'), `declare -A REASONS=([BY_HAND]='no download')\n${stages}`)
  // Replace npm and Node.js with /bin/true, so that the installation stages do nothing.
  mkdirSync(join(root, 'node_modules/.bin'), { recursive: true })
  for (const program of ['npm', 'node_modules/.bin/node']) symlinkSync('/bin/true', join(root, program))
  return execa(join(root, '.ci/run'), args, { reject: false, env: { PATH: `${root}:${process.env.PATH}` } })
}

it('the CI script .ci/run prints the output of a failed background stage and exits with code 1', async () => {
  const { stdout, exitCode } = await run(
    `gate compose 1 true; gate boot 1 'echo no kernel; exit 3'; weekly other 1 false`,
  )
  expect(stdout).toContain('no kernel\n<== boot: FAILED (code 3)')
  expect(stdout).toMatch(/\n3 passed, 1 failed$/)
  expect(exitCode).toBe(1)
})

it('the CI script .ci/run runs only the stages given as arguments, and rejects an unknown stage name', async () => {
  const stages = 'gate a 1 true; gate b 1 false; weekly c-1 1 true'
  expect(await run(stages, 'a', 'c-*')).toMatchObject({
    exitCode: 0,
    stdout: expect.stringMatching(/\n3 passed, 0 failed$/),
  })
  expect(await run(stages, 'a', 'd')).toMatchObject({ exitCode: 2, stdout: '' })
})

it('the CI job matrix omits a stage that requires a program that cannot be downloaded, and prints a note about that stage', async () => {
  expect(await run('weekly a 1 true K3S_BIN; weekly b 1 true BY_HAND', '--matrix', 'full')).toMatchObject({
    stdout: '[{"stage":"a","needs":"K3S_BIN"}]',
    stderr: 'left out b: no download',
  })
  expect(await run('weekly a 1 true UNKNOWN', '--matrix', 'full')).toMatchObject({ exitCode: 2, stdout: '' })
})

it('the full CI job matrix includes the disaster recovery test with a real k3s binary', async () => {
  const { stdout } = await execa(join(CI, 'run'), ['--matrix', 'full'])
  expect(JSON.parse(stdout)).toContainEqual({
    stage: 'pods-disaster',
    needs: expect.stringContaining('K3S_BIN'),
  })
})
