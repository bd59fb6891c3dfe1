/** The chart library's file is served beside these. */
export { default } from 'uplot';
