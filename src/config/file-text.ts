/**
 * Decodes configuration and ACL files as editors save them, with any line endings and with or without a byte order
 * mark. The result is a latin1 string with one character for each byte, because a password may be any bytes.
 */

/**
 * The file without its byte order mark. UTF-16, which some editors call Unicode, becomes UTF-8, and a bare CR an LF.
 */
export function fileBytes(file: Buffer): string {
  const start = file.toString('latin1', 0, 3);
  const bytes = start.startsWith('\xff\xfe')
    ? Buffer.from(file.toString('utf16le', 2)).latin1Slice()
    : file.latin1Slice(start === '\xef\xbb\xbf' ? 3 : 0);
  return bytes.replace(/\r(?!\n)/g, '\n');
}

/** Decodes a latin1 string of UTF-8 bytes into text. */
export function textOf(bytes: string): string {
  return Buffer.from(bytes, 'latin1').toString();
}

/** Returns the bytes of a text in UTF-8, each as one character. It is the reverse of `textOf`. */
export function bytesOf(text: string): string {
  return Buffer.from(text).latin1Slice();
}

/** A line without surrounding blanks. JavaScript's own `trim` takes some letters for blanks if they are bytes. */
export function trimBlanks(line: string): string {
  return line.replace(/^[ \t\r]+|[ \t\r]+$/g, '');
}
