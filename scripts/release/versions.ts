/** The places that hold Gramme's version, and the changelog's headings. These functions only transform text. */

/** What stands before the version, as in the name of a tarball or an image. */
const AFTER_THE_NAME = /\bgramme(?:-client)?[-:]/;

/** Each file that holds the current version, with a pattern for the text that stands before the version. */
export const PLACES: Record<string, RegExp> = {
  'package.json': /^ {2}"version": "/,
  'package-lock.json': /"name": "gramme",\s+"version": "/,
  'src/base/version.ts': /\bVERSION = '/,
  'conf/helm/Chart.yaml': /^(?:version|appVersion): /,
  'conf/kubernetes-proxy.yaml': AFTER_THE_NAME,
  'conf/kubernetes.yaml': AFTER_THE_NAME,
  'README.md': AFTER_THE_NAME,
  'docs/DEPLOYING.md': AFTER_THE_NAME,
  'docs/EMBEDDING.md': AFTER_THE_NAME,
  'docs/FROM-SENTINEL.md': AFTER_THE_NAME,
  'docs/INSTALLING.md': AFTER_THE_NAME,
  'docs/PROXY.md': AFTER_THE_NAME,
  'docs/UPGRADING.md': AFTER_THE_NAME,
};

export const CHANGELOG = 'CHANGELOG.md';
const UNRELEASED = 'unreleased';
const NUMBER = '(?:0|[1-9]\\d*)';
const VERSION = `${NUMBER}\\.${NUMBER}\\.${NUMBER}`;
const HEADING = new RegExp(`^(${VERSION}) \\((${UNRELEASED}|\\d{4}-\\d\\d-\\d\\d)\\)$`);

const versionPattern = (file: string) => new RegExp(`(?<=${PLACES[file].source})${VERSION}`, 'gm');

/** Returns the version at each place in the text of a file of `PLACES`. */
export const versionsIn = (file: string, text: string): string[] => text.match(versionPattern(file)) ?? [];

export const withVersion = (file: string, text: string, version: string) => text.replace(versionPattern(file), version);

const isVersion = (text: string) => new RegExp(`^${VERSION}$`).test(text);
const isAfter = (a: string, b: string) => a.localeCompare(b, 'en', { numeric: true }) > 0;

export interface Section {
  version: string;
  isReleased: boolean;
  text: string;
}

/** Returns the changelog's sections. Throws unless their versions descend, and all but the first are released. */
export function sectionsOf(changelog: string): Section[] {
  const sections: Section[] = [];
  for (const part of changelog.split(/^## /m).slice(1)) {
    const [heading] = part.split('\n', 1);
    const [, version, date] = HEADING.exec(heading) ?? [];
    const isReleased = date !== UNRELEASED;
    const later = sections.at(-1);
    const refuse = (why: string) => new Error(`the heading "${heading}" of ${CHANGELOG} ${why}`);
    if (version === undefined) throw refuse(`is neither "X.Y.Z (YYYY-MM-DD)" nor "X.Y.Z (${UNRELEASED})"`);
    if (later && !isReleased) throw refuse(`says unreleased, although ${later.version} follows that version`);
    if (later && !isAfter(later.version, version)) throw refuse(`stands below ${later.version}, which is not later`);
    sections.push({ version, isReleased, text: part.slice(heading.length).trim() });
  }
  return sections;
}

/** Returns the changelog with the release's day, in UTC. Throws unless the first section awaits that release. */
export function withRelease(changelog: string, version: string, now: Date): string {
  if (!isVersion(version)) throw new Error(`"${version}" is no version of the form X.Y.Z`);
  const sections = sectionsOf(changelog);
  const heading = `## ${version} (${UNRELEASED})`;
  if (sections.some((section) => section.version === version && section.isReleased))
    throw new Error(`${CHANGELOG} says that ${version} is released already`);
  if (sections[0]?.version !== version) throw new Error(`the first section of ${CHANGELOG} must be "${heading}"`);
  if (sections[0].text === '') throw new Error(`the section "${heading}" of ${CHANGELOG} is empty`);
  return changelog.replace(heading, `## ${version} (${now.toISOString().slice(0, 10)})`);
}
