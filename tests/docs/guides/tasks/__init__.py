"""One function for each guide, named after it, which runs the guide's commands and checks their outcome."""
