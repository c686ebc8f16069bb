// Runs a command that runs vitest, for .ci/run; counts its tests, and says at the end which failed and why.
// Nothing runs twice: a test that passes only on a second try is a fault.
//
//   node .ci/tests.mjs COUNTS COMMAND… [-- FILTER…]
import { spawnSync } from 'node:child_process'
import { existsSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { relative } from 'node:path'

const [counts, ...given] = process.argv.slice(2)
const end = given.includes('--') ? given.indexOf('--') : given.length
const [command, ...words] = given.slice(0, end)

/** Null where the run did not come to its report. */
const run = (filters) => {
  const output = `${counts}.report`
  const reporters = ['--reporter=default', '--reporter=json', `--outputFile.json=${output}`]
  rmSync(output, { force: true })
  const { status } = spawnSync(command, [...words, '--', ...filters, ...reporters], { stdio: 'inherit' })
  if (!existsSync(output)) return null
  return { isGreen: status === 0, files: JSON.parse(readFileSync(output, 'utf8')).testResults }
}

const name = (file) => relative(process.cwd(), file.name)

const whyFailed = (file) => {
  const failed = file.assertionResults.filter((result) => result.status === 'failed')
  const first = (message) => (message ?? '').split('\n').slice(0, 6).join('\n    ')
  return failed.length === 0
    ? [`${name(file)}: ${first(file.message)}`]
    : failed.map((result) => `${name(file)}: ${result.fullName}\n    ${first(result.failureMessages[0])}`)
}

const isFailed = (file) =>
  file.status === 'failed' || file.assertionResults.some((result) => result.status === 'failed')

const report = run(given.slice(end + 1))
if (report === null) process.exit(1)
const { isGreen, files } = report
const notes = files
  .filter(isFailed)
  .flatMap(whyFailed)
  .map((why) => `failed: ${why}`)

const results = files.flatMap((file) => file.assertionResults)
const passed = results.filter((result) => result.status === 'passed').length
const failed = results.filter((result) => result.status === 'failed').length
// A test that did not run counts as one that failed, unless it says what it needs (test/left-out.ts).
const leftOut = results.filter((result) => result.status !== 'passed' && result.title.includes('[left out: needs '))
const notApplicable = results.filter((result) => result.status === 'skipped' && result.meta.isNotApplicable)
const lost = results.length - passed - failed - leftOut.length - notApplicable.length
notes.unshift(...leftOut.map((result) => result.fullName))
writeFileSync(counts, JSON.stringify({ passed, failed: failed + lost, notes }))
console.log(`tests: ${passed} passed, ${failed} failed, ${leftOut.length} left out, ${lost} did not run`)
// A run that left out all its tests has shown nothing.
process.exit(isGreen && passed > 0 ? 0 : 1)
