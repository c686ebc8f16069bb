// Runs a command that runs vitest, for .ci/run; counts its tests, and says at the end which failed and why.
// Nothing runs twice: a test that passes only on a second try is a fault.
//
//   node .ci/tests.mjs COUNTS COMMAND…
import { spawnSync } from 'node:child_process'
import { existsSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { relative } from 'node:path'

const [counts, command, ...words] = process.argv.slice(2)

/** Null where the run did not come to its report. */
const run = () => {
  const output = `${counts}.report`
  const env = { ...process.env, MUSTER_TEST_REPORT: output }
  rmSync(output, { force: true })
  const { status } = spawnSync(command, words, { stdio: 'inherit', env })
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

const report = run()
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
// Only the restricted runs may skip a test for a tag of test/requirements.ts. Root then runs the skipped tests.
const isRestricted = ['.ci/as-user', '.ci/stock-debian'].includes(command)
const maySkip = ({ meta, tags }) => meta.isNotApplicable || (isRestricted && tags.length > 0)
const skipped = results.filter((result) => result.status === 'skipped' && !leftOut.includes(result) && maySkip(result))
const lost = results.length - passed - failed - leftOut.length - skipped.length
notes.unshift(...leftOut.map((result) => result.fullName))
writeFileSync(counts, JSON.stringify({ passed, failed: failed + lost, notes }))
// The restricted runs use a copy of the sources, so the paths are made relative to the repository.
const incomplete = files.filter((file) => file.assertionResults.some((result) => skipped.includes(result)))
writeFileSync(`${counts}.skipped`, incomplete.map((file) => `${file.name.replace(/^.*\/test\//, 'test/')}\n`).join(''))
console.log(`tests: ${passed} passed, ${failed} failed, ${leftOut.length + skipped.length} skipped, ${lost} did not run`)
// A run that left out all its tests has shown nothing.
process.exit(isGreen && passed > 0 ? 0 : 1)
