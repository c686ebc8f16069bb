import { describe, expect, it } from 'vitest'
import { nodeId } from '../../../src/core/base/ids.ts'
import { checksumMismatch } from '../../../src/host/downloads/errors.ts'
import { OriginError, originContentError } from '../../../src/host/downloads/origin.ts'
import { OriginRecord, type WrongFileReport } from '../../../src/host/downloads/origin-record.ts'
import { artefactOf, randomContent, sha256 } from './nodes.ts'

const ARTEFACT = artefactOf(randomContent(16), 'http://files.example/k3s')
const WRONG = sha256(randomContent(16))
const ADA: WrongFileReport = { id: nodeId('ada'), actualSha256: WRONG }
const BEA: WrongFileReport = { id: nodeId('bea'), actualSha256: WRONG }
const MINUTE_MS = 60_000

const setUp = (...reports: WrongFileReport[]): { record: OriginRecord; reports: WrongFileReport[] } => ({
  record: new OriginRecord(ARTEFACT, () => reports),
  reports,
})

describe('when a peer reports that a download URL serves a corrupt file, the local machine', () => {
  it('avoids the URL for one minute', () => {
    const { record } = setUp(ADA)
    expect(record.hasNewReports).toBe(true)
    expect(record.applyNewReports(0)?.message).toContain(WRONG)
    expect([record.hasFailed(MINUTE_MS - 1), record.hasFailed(MINUTE_MS)]).toEqual([true, false])
    // A node does not forward a report that it has not verified at the origin.
    expect(record.wrongChecksum(0)).toBeNull()
  })

  it('ignores further reports from that peer while the first report is unconfirmed', () => {
    const { record, reports } = setUp(ADA)
    record.applyNewReports(0)
    reports.splice(0, 1, { ...ADA, actualSha256: sha256(randomContent(16)) })
    expect([record.hasNewReports, record.applyNewReports(0)]).toEqual([false, null])
    expect(record.hasFailed(MINUTE_MS)).toBe(false)
  })

  it('avoids the URL for two minutes if a second peer reports the same corruption', () => {
    const { record, reports } = setUp(ADA)
    record.applyNewReports(0)
    reports.push(BEA)
    record.applyNewReports(0)
    expect([record.hasFailed(2 * MINUTE_MS - 1), record.hasFailed(2 * MINUTE_MS)]).toEqual([true, false])
  })

  it('accepts that peer’s reports again after confirming the corruption with a download of its own', () => {
    const { record } = setUp(ADA)
    record.applyNewReports(0)
    record.recordFailure(checksumMismatch(ARTEFACT, 'there', WRONG), WRONG, true, 0)
    expect(record.wrongChecksum(0)).toBe(WRONG)
    expect(record.hasNewReports).toBe(true)
    // The node that has just tried waits longer, so that other nodes retry first.
    expect([record.hasFailed(4 * MINUTE_MS - 1), record.hasFailed(4 * MINUTE_MS)]).toEqual([true, false])
  })

  it('ignores the report if the checksum that the peer saw is in fact the expected checksum', () => {
    expect(setUp({ ...ADA, actualSha256: ARTEFACT.sha256 }).record.hasNewReports).toBe(false)
  })

  it('blames the URL for a local download with the same wrong checksum, even if the report arrives just after that download', async () => {
    const { record, reports } = setUp()
    const { signal } = new AbortController()
    const asked = record.isCorruptionConfirmed(WRONG, signal)
    reports.push(ADA)
    expect(await asked).toBe(true)
  })
})

it('a download server that returns HTTP 429 is not contacted again until its retry delay has passed', () => {
  const { record } = setUp()
  const error = new OriginError('HTTP status 429', false, { restMs: 30 * MINUTE_MS })
  record.recordFailure(originContentError('k3s', ARTEFACT.url ?? '', error), null, true, 0)
  expect([record.hasFailed(29 * MINUTE_MS), record.hasFailed(30 * MINUTE_MS)]).toEqual([true, false])
})
